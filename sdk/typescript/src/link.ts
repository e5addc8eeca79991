/** The frames of the worker protocol. */
import { amounts } from "./checks.js";
import type { Socket } from "./node.js";
import { EMPTY, type RawCall, type Result, type Task } from "./protocol.js";
import { concat } from "./values.js";

export interface Frame {
  type?: string;
  node?: string;
  nodes?: { id: string; address?: string }[];
  current?: boolean;
  tasks?: Task[];
  call?: RawCall;
  number?: number;
  ticket?: string;
  fence?: number;
  done?: number[];
  reports?: boolean;
  forget?: boolean;
  announce?: boolean;
  may_skip?: boolean;
  reason?: string;
}

const MAX_FRAME = 32 << 20, MAX_HEADER = 4 << 20, MAX_COMMAS = 1 << 18;
const SPANS = new Set(["data", "state", "key", "from", "to", "body"]);

const encoder = new TextEncoder(), decoder = new TextDecoder();

/** Replaces each offset and length in a header with its bytes. A reviver would make JSON.parse several times slower. */
function resolveSpans(fields: Record<string, unknown>, data: Uint8Array): void {
  for (const name of Object.keys(fields)) {
    const value = fields[name];
    if (typeof value !== "object" || value === null) continue;
    if (SPANS.has(name) && Array.isArray(value)) {
      const [offset, length] = value as [number, number];
      fields[name] = data.subarray(offset, offset + length);
    } else {
      resolveSpans(value as Record<string, unknown>, data);
    }
  }
}

function commasOutsideStrings(json: string): number {
  let commas = 0;
  for (let i = 0, quoted = false; i < json.length; i++) {
    if (json[i] === "\\") i++;
    else if (json[i] === '"') quoted = !quoted;
    else if (json[i] === "," && !quoted) commas++;
  }
  return commas;
}

/** Returns the bytes of a frame. It throws if a node would refuse them. */
export function encodeFrame(frame: object): Uint8Array {
  const payloads: Uint8Array[] = [];
  let size = 0;
  const text = JSON.stringify(frame, (_, value: unknown) => {
    if (!(value instanceof Uint8Array)) return value;
    payloads.push(value);
    size += value.length;
    return [size - value.length, value.length];
  });
  const header = encoder.encode(text);
  if (header.length > MAX_HEADER || header.length + size > MAX_FRAME) throw new RangeError("it exceeds the limit of a frame, which is 32 MiB, and 4 MiB for its header");
  if (text.length > MAX_COMMAS && commasOutsideStrings(text) > MAX_COMMAS) throw new RangeError(`it exceeds the limit of a frame, which is ${MAX_COMMAS} values`);
  const sizes = new DataView(new ArrayBuffer(8));
  sizes.setUint32(0, header.length);
  sizes.setUint32(4, size);
  return concat([new Uint8Array(sizes.buffer), header, ...payloads]);
}

/** Returns a frame of results. If they do not fit, it has only the first, which fails if it alone does not. */
export function encodeResults(results: Result[][], maySkip = false, milliseconds = 0): Uint8Array {
  try {
    return encodeFrame({ type: "results", results, took: Math.max(1, Math.round(milliseconds * 1000)) });
  } catch {
    const later: Result = { not_yet: { pause: 0, reason: "WORKER", message: "other results filled the frame" } };
    const others = results.slice(1).map(() => (maySkip ? [] : [later]));
    try {
      return encodeFrame({ type: "results", results: [results[0]?.slice(0, 1), ...others] });
    } catch (error) {
      console.error("writ: the result of a handler cannot be sent:", error);
      const failed: Result = { error: `its result cannot be sent: ${String(error)}` };
      if (error instanceof RangeError) failed.too_large = amounts(results[0]?.[0] ?? {});
      return encodeFrame({ type: "results", results: [[failed], ...others] });
    }
  }
}

/** Reads frames from one stream, and writes them to another. */
export class Link {
  private chunks: Uint8Array[];
  private size: number;
  private readonly reported = new Map<string, string>(); // by type
  private failure?: Error;
  private wake?: () => void;

  constructor(input: Socket, private readonly output: Socket, head = EMPTY) {
    [this.chunks, this.size] = [[new Uint8Array(head)], head.length];
    input.on("data", (chunk) => {
      this.chunks.push(chunk);
      this.size += chunk.length;
      this.wake?.();
    });
    for (const stream of [input, output]) stream.on("error", (error) => (this.failure ??= error));
    input.on("close", () => {
      this.failure ??= new Error("the node closed the connection");
      this.wake?.();
    });
  }

  get leaving(): boolean {
    return this.reported.has("leave");
  }

  close(): void {
    this.output.destroy();
  }

  /** Sends a frame about the worker's state, unless that is unchanged. */
  report<F extends { type: string }>(frame: F): void {
    const text = JSON.stringify(frame);
    if (this.reported.get(frame.type) !== text) this.send(encodeFrame(frame));
    this.reported.set(frame.type, text);
  }

  async receive<F = Frame>(): Promise<F> {
    const prefix = await this.read(8);
    const sizes = new DataView(prefix.buffer, prefix.byteOffset);
    const headerSize = sizes.getUint32(0), size = headerSize + sizes.getUint32(4);
    if (size > MAX_FRAME) throw new Error("the node sent an oversized frame");
    const frame = await this.read(size);
    const header = JSON.parse(decoder.decode(frame.subarray(0, headerSize))) as Record<string, unknown>;
    resolveSpans(header, frame.subarray(headerSize));
    return header as F;
  }

  send(frame: Uint8Array, flushed?: () => void): void {
    this.output.write(frame, flushed);
  }

  private async read(size: number): Promise<Uint8Array> {
    while (this.size < size) {
      if (this.failure) throw this.failure;
      await new Promise<void>((resolve) => (this.wake = resolve));
    }
    const all = concat(this.chunks);
    [this.chunks, this.size] = [[all.subarray(size)], this.size - size];
    return all.subarray(0, size);
  }
}
