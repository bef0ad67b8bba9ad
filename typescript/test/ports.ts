import { randomInt } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:net";

/** Returns free loopback addresses. Their ports are below those that the system assigns to other tests. */
export async function freeAddresses(count: number): Promise<string[]> {
  const addresses = new Set<string>();
  while (addresses.size < count) {
    const port = randomInt(20_000, 32_000);
    const server = createServer().listen(port, "127.0.0.1");
    const isFree = await once(server, "listening").then(Boolean, () => false);
    await once(server.close(), "close");
    if (isFree) addresses.add(`127.0.0.1:${port}`);
  }
  return [...addresses];
}
