/**
 * The node around a group in tests: a clock that the test advances, and a healthy disk.
 *
 * @module
 */

import { BUILT_IN_ZONES } from "../../../base/time/built_in_zones.ts";
import { CLUSTER_VERSION_MAX } from "../../../base/version.ts";
import { DiskRoom } from "../../../cluster/disk/room.ts";
import type { GroupOutputs } from "../../../cluster/group/group_options.ts";
import type { Configuration } from "../../../replicate/message.ts";
import { StoreLoader } from "../../../store/store_loader.ts";

/** The Unix time at which a {@linkcode TestClock} begins. */
const START_WALL_MS = Date.UTC(2026, 0, 1);

/** A clock that stands still until the test advances it. */
export class TestClock {
  #nowMs = 0;

  get nowMs(): number {
    return this.#nowMs;
  }

  /** Lets a tick pass. Call it before the groups get the tick. */
  tick(tickMs: number): void {
    this.#nowMs += tickMs;
  }
}

/**
 * The outputs of a group whose messages get lost, whose jobs run at once, and whose members all
 * have the same clock. `cluster` has the nodes of the cluster. A test overrides what it observes.
 */
export function testOutputs(
  clock: TestClock,
  cluster: Configuration,
): GroupOutputs {
  return {
    send: () => {},
    wake: () => {},
    runJob: (step) => {
      while (step());
      return true;
    },
    now: () => ({ nowMs: clock.nowMs, diskMs: 0 }),
    sinceTickMs: () => 0,
    wallMsOf: () => START_WALL_MS + clock.nowMs,
    clusterConfiguration: () => cluster,
    clusterVersion: () => CLUSTER_VERSION_MAX,
    timeZones: () => BUILT_IN_ZONES,
    sendSnapshot: () => {},
    installSnapshot: (_, onInstalled) => onInstalled(new StoreLoader()),
    isReachable: () => true,
    timed: () => {},
    usersChanged: () => {},
    catalogueChanged: () => {},
    roleChanged: () => {},
    hasChild: () => true,
    isSplitFinished: () => true,
    standbyIndex: () => Infinity,
    refused: () => {},
    diskRoom: () => DiskRoom.AMPLE,
    isDiskHung: () => false,
    headroomRefusal: () => null,
    unfitReason: () => null,
    refusalToRemove: () => null,
    zoneOf: () => null,
    log: () => {},
  };
}
