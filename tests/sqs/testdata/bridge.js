// Receives calls as JSON over HTTP, and runs them with the AWS SDK for JavaScript. It prints its port, and exits when stdin closes.
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import * as sqs from "@aws-sdk/client-sqs";

const [endpoint, accessKeyId, secretAccessKey] = process.argv.slice(2);
const client = new sqs.SQSClient({ endpoint, region: "us-east-1", credentials: { accessKeyId, secretAccessKey } });

const withBytes = (name, value) => (name === "BinaryValue" ? Buffer.from(value, "base64") : value);
const withoutBytes = (_, value) => (value instanceof Uint8Array ? Buffer.from(value).toString("base64") : value);

const server = createServer(async (request, response) => {
  const command = new sqs[`${request.url.slice(1)}Command`](JSON.parse(await text(request), withBytes));
  try {
    const { $metadata, ...answer } = await client.send(command);
    response.end(JSON.stringify(answer, withoutBytes));
  } catch (error) {
    response.statusCode = error.$metadata?.httpStatusCode ?? 599;
    response.end(JSON.stringify({ Error: { Code: error.Code ?? error.name, Message: error.message } }));
  }
});
server.listen(0, "127.0.0.1", () => console.log(server.address().port));
process.stdin.on("end", () => process.exit()).resume();
