import assert from "node:assert/strict";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { describe, it } from "node:test";
import { createClient, type Token } from "@flotilla/client";

const lifeMs = 500;

/** issued holds a token factory for each way of specifying the expiry. */
const issued: Readonly<Record<string, (number: number, now: number) => string | Token>> = {
  "in the token": (number, now) => {
    const claims = { number, iat: now / 1000, exp: (now + lifeMs) / 1000 };
    return `e30.${Buffer.from(JSON.stringify(claims)).toString("base64url")}.x`;
  },
  "beside the token": (number, now) => ({ token: `token-${number}`, expires: new Date(now + lifeMs) }),
  "by a clock that is an hour late": (number, now) => {
    const claims = { number, iat: now / 1000 - 3600, exp: (now + lifeMs) / 1000 - 3600 };
    return `e30.${Buffer.from(JSON.stringify(claims)).toString("base64url")}.x`;
  },
};

describe("a token whose expiry is given", () => {
  for (const [how, issue] of Object.entries(issued)) {
    it(`${how} is renewed before it expires`, async ({ mock }) => {
      let passed = 0; // time passes between calls only
      for (const clock of [Date, performance]) {
        const began = clock.now();
        mock.method(clock, "now", () => began + passed);
      }
      const ends = new Map<string, number>();
      let end = Number.POSITIVE_INFINITY;
      let late = 0;
      const server = createServer((asked, answer) => {
        late += (ends.get(asked.headers.authorization ?? "") ?? 0) <= Date.now() ? 1 : 0;
        answer.writeHead(404).end();
      });
      await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
      const tokenProvider = async () => {
        const now = Date.now();
        late += end <= now ? 1 : 0;
        end = now + lifeMs;
        const token = issue(ends.size, now);
        ends.set(`Bearer ${typeof token === "string" ? token : token.token}`, end);
        return token;
      };
      const client = createClient({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, tokenProvider });
      try {
        while (ends.size < 5) {
          passed += 60;
          await assert.rejects(client.kv.get("a"), /not point to the Flotilla API/);
        }
        assert.equal(late, 0);
      } finally {
        client.close();
        server.close();
      }
    });
  }
});
