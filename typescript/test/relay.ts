import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";

/** Forwards connections to a server, and can cut them. */
export class Relay implements Disposable {
  /** The number of connections so far. */
  connections = 0;
  /** Everything that clients have sent. */
  requests = "";
  /** Whether requests reach the server, but their responses are replaced by a broken connection. */
  dropsResponses = false;
  #target: string | undefined;
  readonly #sockets = new Set<Socket>();
  readonly #server = createServer((near) => this.#forward(near));

  static async to(url: string): Promise<Relay> {
    const relay = new Relay();
    relay.switchTo(url);
    await once(relay.#server.listen(0, "127.0.0.1"), "listening");
    return relay;
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  /** Breaks all connections, and forwards new ones to `url`, if there is one. */
  switchTo(url: string | undefined): void {
    this.#target = url;
    for (const socket of this.#sockets) socket.destroy();
  }

  [Symbol.dispose](): void {
    this.switchTo(undefined);
    this.#server.close();
  }

  #forward(near: Socket): void {
    this.connections++;
    if (this.#target === undefined) return void near.destroy();
    const far = connect(Number(new URL(this.#target).port), "127.0.0.1");
    const cut = (): void => {
      for (const socket of [near, far]) this.#sockets.delete(socket.destroy());
    };
    for (const socket of [near, far]) this.#sockets.add(socket.on("error", cut).on("close", cut));
    near.pipe(far);
    near.on("data", (data) => (this.requests += data.toString()));
    far.on("data", (data) => (this.dropsResponses ? cut() : near.write(data)));
  }
}
