/**
 * Reads one level of the tree of keys, for {@linkcode Admin.browse}. It merges the pages of all
 * shards: a folder without a `/`, such as `sess:`, has keys in every shard.
 *
 * A _node_ of a page is a key or a folder of that tree, not a node of the cluster.
 *
 * @module
 */

import { compareBytes } from "../../base/encoding/byte_order.ts";
import { toLatin1 } from "../../base/encoding/latin1.ts";
import {
  KEY_VALUE_BROWSE,
  type TreeNode,
} from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../calls/arguments.ts";
import {
  type Key,
  type PartialOption,
  toBytes,
  toRange,
} from "../calls/keys.ts";
import type { Requests } from "../keys/requests.ts";
import { ShardWalk } from "../databases/shard_walk.ts";

/** Options of {@linkcode Admin.browse}. The timeout applies to each call to a node. */
export interface BrowseOptions extends CallOptions, PartialOption {
  /** The folder. Default: the top level. */
  readonly prefix?: Key | undefined;
  /** Return no folders, but the keys at any depth that contain this text. */
  readonly search?: Key | undefined;
  /** The `next` of an earlier page, or the key of a node. Default: the first node. */
  readonly start?: Key | undefined;
  /** Read what one node has, which may be outdated. Default: false. */
  readonly allowStale?: boolean | undefined;
}

/** Some keys and folders of one level. */
export interface TreePage {
  /** In key order, and at least one. */
  readonly nodes: readonly TreeNode[];
  /** Where a further page would start; null after the last page. */
  readonly next: Uint8Array | null;
}

const PAGE_NODES = 200;

/** @internal */
export async function* browseShards(
  requests: Requests,
  { prefix = "", search = "", start = "", allowStale = false, ...limits }:
    BrowseOptions,
): AsyncGenerator<TreePage, void, undefined> {
  // The progress of a shard is the rest of its last page.
  const walk = ShardWalk.over<
    { nodes: readonly TreeNode[]; next: Uint8Array | null }
  >(requests, {
    range: toRange({ prefix }),
    progress: { nodes: [], next: toBytes(start) },
  });
  while (true) {
    await walk.atOnce(limits, async ({ shard, progress }) => {
      while (progress.nodes.length === 0 && progress.next !== null) {
        const request = { prefix, search, allowStale, start: progress.next };
        const page = await shard.endpoints.call(
          KEY_VALUE_BROWSE,
          request,
          limits,
        );
        progress.nodes = page.nodes;
        progress.next = page.next.length > 0 ? page.next : null;
      }
    });
    const parts = walk.progress;
    const nodes = mergeNodes(parts.flatMap(({ nodes }) => nodes));
    if (nodes.length === 0) return;
    // Beyond the end of a shard's page, the nodes of that shard are still unknown.
    const last = lowest([
      nodes.slice(0, PAGE_NODES).at(-1)!.key,
      ...parts.map(({ nodes, next }) => next && nodes.at(-1)!.key),
    ])!;
    const isLater = ({ key }: TreeNode) => compareBytes(key, last) > 0;
    for (const part of parts) part.nodes = part.nodes.filter(isLater);
    yield {
      nodes: nodes.filter((node) => !isLater(node)),
      next: lowest(parts.map(({ nodes, next }) => nodes[0]?.key ?? next)),
    };
  }
}

function lowest(keys: readonly (Uint8Array | null)[]): Uint8Array | null {
  return keys.filter((key) => key !== null).sort(compareBytes)[0] ?? null;
}

/** Sorts nodes, and adds up the parts of each folder. */
function mergeNodes(nodes: readonly TreeNode[]): TreeNode[] {
  const merged = new Map<string, TreeNode>();
  for (const node of nodes) {
    const id = `${node.isFolder} ${toLatin1(node.key)}`;
    const { keys = 0, bytes = 0, isEstimate = false } = merged.get(id) ?? {};
    merged.set(id, {
      ...node,
      keys: keys + node.keys,
      bytes: bytes + node.bytes,
      isEstimate: isEstimate || node.isEstimate,
    });
  }
  return [...merged.values()].sort((a, b) => compareBytes(a.key, b.key));
}
