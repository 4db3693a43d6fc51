// Runs `node --test` with the given arguments, and with one Flotilla node for all test files.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { sharedDirVariable, startServer } from "./server.js";

// Each file runs in its own short-lived process. These V8 flags save about a fifth of its CPU time.
const cheapGc = ["--min-semi-space-size=16", "--single-threaded-gc"];

const server = await startServer();
try {
  // A test that fails or times out can leave a client open. The timeout ends only the test, so its file would run forever.
  const limits = ["--test-timeout=600000", "--test-force-exit"];
  const args = [...cheapGc, "--test", "--test-reporter=spec", ...limits, ...process.argv.slice(2)];
  const tests = spawn(process.execPath, args, { stdio: "inherit", env: { ...process.env, [sharedDirVariable]: server.dataDir } });
  for (const signal of ["SIGINT", "SIGTERM"] as const) {
    process.on(signal, () => tests.kill(signal));
  }
  const [code] = await once(tests, "exit");
  process.exitCode = code ?? 1;
} finally {
  await server.stop();
}
