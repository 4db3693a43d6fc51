import { Agent, request } from "node:http";
import { flotilla } from "./flotilla.js";
import { rateLimit } from "./workloads.js";

const limit = `rate=${rateLimit.rate}&period=${rateLimit.periodMs}ms&burst=${rateLimit.burst}`;

/**
 * node:http against Flotilla's HTTP API, with one connection per caller.
 * @returns {import("./workloads.js").Side}
 */
export function bare() {
  const setup = flotilla();
  const agent = new Agent({ keepAlive: true });
  const { hostname, port } = new URL(process.env.FLOTILLA_API_URL);
  const headers = { authorization: `Bearer ${process.env.FLOTILLA_API_KEY}` };
  /** @type {(method: string, path: string, body?: string | Buffer) => Promise<Buffer>} */
  const call = (method, path, body) =>
    new Promise((resolve, reject) => {
      const sent = request({ agent, hostname, port, method, path, headers }, (response) => {
        const chunks = [];
        response.on("error", reject).on("data", (chunk) => chunks.push(chunk));
        response.on("end", () => {
          const whole = Buffer.concat(chunks);
          response.statusCode < 300 ? resolve(whole) : reject(new Error(`HTTP ${response.statusCode}: ${whole}`));
        });
      });
      sent.on("error", reject).end(body);
    });
  return {
    get: (key) => call("GET", `/v1/kv/${key}`),
    put: (key, value) => call("PUT", `/v1/kv/${key}`, value),
    check: async (name) => JSON.parse(await call("POST", `/v1/ratelimits/${name}?${limit}`)).allowed,
    queue: async (name) => ({ ...(await setup.queue(name)), send: (body) => call("POST", `/v1/queues/${name}/messages`, body) }),
    close() {
      agent.destroy();
      setup.close();
    },
  };
}
