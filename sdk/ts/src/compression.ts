import { type DescMessage, fromBinary, type MessageShape } from "@bufbuild/protobuf";
import { concat } from "./bytes.js";
import { Compression } from "./gen/flotilla/v1/compression_pb.js";

/** @internal Returns the compression that a watch may request. Some runtimes, such as React Native, have no gzip. */
export function supportedCompression(): Compression {
  return typeof DecompressionStream === "function" ? Compression.GZIP_PROTO : Compression.UNSPECIFIED;
}

/** @internal Returns the actual response, if the server has compressed it. */
export async function decompressed<O extends DescMessage>(
  schema: O,
  response: MessageShape<O> & { readonly compressed: Uint8Array },
): Promise<MessageShape<O>> {
  if (response.compressed.length === 0) {
    return response;
  }
  const reader = new Blob([response.compressed as Uint8Array<ArrayBuffer>])
    .stream()
    .pipeThrough(new DecompressionStream("gzip"))
    .getReader();
  const parts: Uint8Array[] = [];
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    parts.push(part.value);
  }
  return fromBinary(schema, concat(parts));
}
