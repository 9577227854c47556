import { assertEquals } from "@std/assert";
import { LoadReports } from "../../cluster/load_reports.ts";
import { simpleConfiguration } from "../../replicate/members.ts";

Deno.test("load reports: the load of a replaced replica counts from zero", () => {
  const configuration = simpleConfiguration(["n1", "n2"]);
  const idle = {
    group: "g1",
    isLeader: true,
    reads: 0,
    writtenBytes: 0,
    readBytes: 0,
    bytes: () => 0,
    contents: { keys: 0, messages: 0 },
    quotaKeys: 0,
    configuration,
  };
  let replica = { writes: 0 };
  const reported: number[] = [];
  const ownReport = {
    epoch: 0,
    notVoting: new Set<string>(),
    verifying: new Set<string>(),
    isFull: false,
    followers: [],
  };
  const reports = new LoadReports({
    main: {
      member: "n1",
      leader: "n2",
      term: 1,
      latestConfiguration: configuration,
    },
    redundancy: {
      tick: () => false,
      ownReport,
      reportOn: () => ownReport,
      receive: () => false,
    },
    keyChecks: {
      reportTo: () => ({ failedChecks: [], passedChecks: [] }),
      receive() {},
    },
    isUp: () => true,
    isDiskFull: () => false,
    hasHeadroom: () => true,
    replicas: {
      watchedIds: [],
      cutOffIds: [],
      dormancy: { changes: 0 },
      work: () => new Map([[replica, { ...idle, writes: replica.writes }]]),
    },
    settings: { tickMs: 25, largeShardBytes: 2 ** 30, busyShardPercent: 60 },
    send: ({ groups }) => reported.push(...groups.map(({ writes }) => writes)),
    onReport: () => {},
  });
  for (
    const step of [
      () => {},
      () => replica.writes += 100,
      () => replica = { writes: 0 },
    ]
  ) {
    step();
    for (let ms = 0; ms < 1000; ms += 25) reports.tick();
  }
  assertEquals(reported, [0, 100, 0]);
});
