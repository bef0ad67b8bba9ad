import { type CallOptions, type Link } from "../link.js";
import type { Query } from "../net/request.js";
import type { Json } from "../values/tagged.js";

const PAGE = 1000;

export function fullPath(path: string): string {
  const names = typeof path === "string" && path.isWellFormed() ? path.replace(/^\//, "").split("/") : [""];
  if (names.some((name) => ["", ".", ".."].includes(name))) {
    const rule = "use names separated by single slashes, as in '/jobs/nightly', but not '.' or '..'";
    throw new TypeError(`${JSON.stringify(path)} is not a valid path: ${rule}`);
  }
  return `/${names.join("/")}`;
}

/**
 * The base class of handles. A handle costs nothing until you use it, and the first use creates its resource.
 */
export class Handle {
  readonly path: string;
  /** @internal */
  readonly link: Link;

  /** @internal */
  constructor(link: Link, path: string) {
    this.path = fullPath(path);
    this.link = link;
    // Logging a handle must not reveal the client's credentials.
    Object.defineProperty(this, "link", { enumerable: false });
  }

  /** @internal */
  async *pages(
    route: string,
    query: Query,
    options: CallOptions,
  ): AsyncGenerator<{ key: Json; value: Json }> {
    let page: string | undefined;
    do {
      const reply = await this.link.get(route + this.path, { ...query, limit: PAGE, page }, options);
      const { entries, next } = reply.as("ElementPage");
      yield* entries as { key: Json; value: Json }[];
      page = next ?? undefined;
    } while (page !== undefined);
  }
}
