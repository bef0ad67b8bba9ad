// All resources below a folder, as a tree with sums of their sizes.

import { call } from "./api.js";
import { usePoll } from "./poll.js";

/** Resources of one request. The page stays fluent while it adds so many to the tree. */
const PAGE = 5000;
const FOLDER_KEY = "atomix folder";

/** The folder that the pages show. A caller without the right `read` at `/` must name its own. */
export const scope = { under: sessionStorage.getItem(FOLDER_KEY) ?? "/" };

/** @param {string} folder */
export function setScope(folder) {
  scope.under = `/${folder.trim().replace(/^\/+|\/+$/g, "")}`;
  sessionStorage.setItem(FOLDER_KEY, scope.under);
}

/** A path. It may have both a resource and children. */
export class TreeNode {
  /** @type {Resource | undefined} */
  resource;
  /** @type {TreeNode[]} */
  children = [];
  /** Number of the resources here and below. */
  count = 0;
  /** Their bytes. */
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
    /** The path as a filter compares it. */
    this.folded = path.toLowerCase();
  }

  get name() {
    return this.path.slice(this.path.lastIndexOf("/") + 1);
  }
}

export class Catalog {
  root = new TreeNode("", undefined);
  nodes = new Map([["", this.root]]);
  /** The nodes with a resource. @type {TreeNode[]} */
  resources = [];
  /** @type {Resource[]} */
  queues = [];
  isComplete = false;

  /** @param {Resource} resource */
  add(resource) {
    const own = this.#node(resource.path);
    own.resource = resource;
    this.resources.push(own);
    if (resource.kind === "queue") this.queues.push(resource);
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

/** The first catalog appears while it grows. A later one replaces it when it is complete. */
export function useCatalog() {
  const { under } = scope;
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
