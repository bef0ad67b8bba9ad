// The catalog: a tree of all resources under a folder, with the total count and size of each subtree.

import { folder } from "../route.js";
import { call, Problem } from "./api.js";
import { usePoll } from "./poll.js";

/** The number of resources per request, small enough that adding them to the tree doesn't freeze the page. */
const PAGE = 5000;

/**
 * Returns the resource at `path`, or `null` if there is none.
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<Resource | null>}
 */
export async function findResource(path, signal) {
  const [first] = (await call("cluster/resources", { query: { under: path, limit: 1 }, signal })).resources;
  return first?.path === path ? first : null;
}

/**
 * Throws a `Problem` if a resource was deleted. Call this before a write that would create it again.
 * @param {string} path
 */
export async function checkExists(path) {
  const found = await findResource(path).catch((error) => {
    throw Problem.notDone(Problem.from(error).message);
  });
  if (!found) throw Problem.notDone("nothing was changed, because the resource no longer exists");
}

/** One path in the tree. A path can have both a resource and children. */
export class TreeNode {
  /** @type {Resource | undefined} */
  resource;
  /** @type {TreeNode[]} */
  children = [];
  /** The number of resources at and below this path. */
  count = 0;
  /** The total size of the resources at and below this path. */
  bytes = 0;

  /**
   * @param {string} path
   * @param {TreeNode | undefined} parent
   */
  constructor(path, parent) {
    this.path = path;
    this.parent = parent;
    /** @type {number} */
    this.depth = parent ? parent.depth + 1 : 0;
    /** The path in lowercase, for case-insensitive filtering. */
    this.folded = path.toLowerCase();
  }

  get name() {
    return this.path.slice(this.path.lastIndexOf("/") + 1);
  }
}

export class Catalog {
  root = new TreeNode("", undefined);
  nodes = new Map([["", this.root]]);
  /** The nodes that have a resource. @type {TreeNode[]} */
  resources = [];
  isComplete = false;

  /** @param {Resource} resource */
  add(resource) {
    const own = this.#node(resource.path);
    own.resource = resource;
    this.resources.push(own);
    for (let node = /** @type {TreeNode | undefined} */ (own); node; node = node.parent) {
      node.count += 1;
      node.bytes += resource.bytes;
    }
  }

  /**
   * @param {string} path
   * @returns {TreeNode}
   */
  #node(path) {
    const known = this.nodes.get(path);
    if (known) return known;
    const node = new TreeNode(path, this.#node(path.slice(0, path.lastIndexOf("/"))));
    node.parent?.children.push(node);
    this.nodes.set(path, node);
    return node;
  }
}

/**
 * Polls the catalog. The first load is shown as it arrives. Later loads replace the catalog only once they
 * are complete.
 */
export function useCatalog() {
  const under = folder();
  /** @type {(signal: AbortSignal, poll: import("./poll.js").Poll<Catalog>) => Promise<Catalog>} */
  const load = async (signal, poll) => {
    const catalog = new Catalog();
    let page = "";
    do {
      const answer = await call("cluster/resources", { query: { under, page, limit: PAGE }, signal });
      for (const resource of answer.resources) catalog.add(resource);
      if (!poll.data?.isComplete) {
        poll.data = catalog;
        poll.loadedAt = performance.now();
      }
      poll.noteProgress();
      page = answer.next;
    } while (page);
    catalog.isComplete = true;
    return catalog;
  };
  return usePoll(`catalog ${under}`, 3000, load);
}
