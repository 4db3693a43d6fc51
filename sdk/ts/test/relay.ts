import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net";

/** A Relay is a proxy in front of a node. It can drop connections, or switch to another node. */
export class Relay {
  readonly url: string;
  /** Whether new connections are dropped immediately. */
  refusing = false;
  /** The numbers of connections that were forwarded, and that are still open. */
  connections = 0;
  open = 0;
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  #to: string;

  private constructor(server: Server, to: string) {
    this.#server = server;
    this.#to = to;
    this.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    server.on("connection", (socket) => (this.refusing ? socket.resetAndDestroy() : this.#relay(socket)));
  }

  static async start(to: string): Promise<Relay> {
    const server = createServer();
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    return new Relay(server, to);
  }

  /** Forwards new connections to another node. */
  lead(to: string): void {
    this.#to = to;
  }

  /** Drops all connections, even in the middle of a request. */
  cut(): void {
    for (const socket of this.#sockets) {
      socket.resetAndDestroy();
    }
  }

  async stop(): Promise<void> {
    this.cut();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  #relay(client: Socket): void {
    this.connections++;
    this.open++;
    client.once("close", () => this.open--);
    const node = connect(Number(new URL(this.#to).port), "127.0.0.1");
    for (const [socket, other] of [
      [client, node],
      [node, client],
    ] as const) {
      this.#sockets.add(socket);
      socket.on("error", () => other.destroy());
      socket.on("close", () => {
        this.#sockets.delete(socket);
        other.destroy();
      });
      socket.pipe(other);
    }
  }
}
