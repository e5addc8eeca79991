/** The frames of the worker protocol. */
import { amounts } from "./checks.js";
import { type Modules, type Socket, load } from "./node.js";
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
const SIZES_BYTES = 8;

const decoder = new TextDecoder();
let buffers: Modules["buffer"]["Buffer"] | undefined;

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

/** Is the reverse of resolveSpans, and returns a copy. A replacer would make JSON.stringify several times slower. */
function withSpans(value: unknown, data: { parts: Uint8Array[]; size: number }): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (value instanceof Uint8Array) {
    data.parts.push(value);
    data.size += value.length;
    return [data.size - value.length, value.length];
  }
  if (Array.isArray(value)) return value.map((item) => withSpans(item, data));
  if ("toJSON" in value) return value;
  const copy: Record<string, unknown> = { ...value };
  for (const name of Object.keys(copy)) if (typeof copy[name] === "object") copy[name] = withSpans(copy[name], data);
  return copy;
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
  const Buffer = (buffers ??= load("buffer").Buffer), data = { parts: [] as Uint8Array[], size: 0 };
  const text = JSON.stringify(withSpans(frame, data)), headerSize = Buffer.byteLength(text);
  if (headerSize > MAX_HEADER || headerSize + data.size > MAX_FRAME) throw new RangeError("it exceeds the limit of a frame, which is 32 MiB, and 4 MiB for its header");
  if (text.length > MAX_COMMAS && commasOutsideStrings(text) > MAX_COMMAS) throw new RangeError(`it exceeds the limit of a frame, which is ${MAX_COMMAS} values`);
  const bytes = Buffer.allocUnsafe(SIZES_BYTES + headerSize + data.size); // unlike a Uint8Array, a small one comes from a pool
  bytes.writeUInt32BE(headerSize, 0);
  bytes.writeUInt32BE(data.size, 4);
  let at = SIZES_BYTES + bytes.write(text, SIZES_BYTES);
  for (const part of data.parts) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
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
  /** The links that hold posted frames. */
  private static readonly holding = new Set<Link>();
  private chunks: Uint8Array[];
  private size: number;
  private readonly reported = new Map<string, string>(); // by type
  private failure?: Error;
  private wake?: () => void;

  constructor(input: Socket, private readonly output: Socket, head = EMPTY) {
    [this.chunks, this.size] = [[new Uint8Array(head)], head.length];
    input.on("data", (chunk) => {
      this.chunks.push(new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.length)); // the methods of a Buffer differ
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

  /** Writes the posted frames of all links. Call it before any of the program's code, which may block. */
  static flush(this: void): void {
    for (const link of Link.holding) link.release();
  }

  close(): void {
    this.release();
    this.output.destroy();
  }

  /** Sends a frame about the worker's state, unless that is unchanged. */
  report<F extends { type: string }>(frame: F): void {
    const text = JSON.stringify(frame);
    if (this.reported.get(frame.type) !== text) this.send(encodeFrame(frame));
    this.reported.set(frame.type, text);
  }

  async receive<F = Frame>(): Promise<F> {
    if (this.size < SIZES_BYTES) await this.fill(SIZES_BYTES);
    const sizes = this.take(SIZES_BYTES), headerSize = uint32At(sizes, 0), size = headerSize + uint32At(sizes, 4);
    if (size > MAX_FRAME) throw new Error("the node sent an oversized frame");
    if (this.size < size) await this.fill(size);
    const header = JSON.parse(decoder.decode(this.take(headerSize))) as Record<string, unknown>;
    resolveSpans(header, this.take(size - headerSize));
    return header as F;
  }

  send(frame: Uint8Array, flushed?: () => void): void {
    this.output.write(frame, flushed);
    this.release();
  }

  /** Is like send, but lets the frames of one turn of the event loop share a system call, which also wakes the node only once. */
  post(frame: Uint8Array): void {
    if (Link.holding.size === 0) load("timers").setImmediate(Link.flush);
    if (!Link.holding.has(this)) this.output.cork();
    Link.holding.add(this);
    this.output.write(frame);
  }

  private release(): void {
    if (Link.holding.delete(this)) this.output.uncork();
  }

  private async fill(size: number): Promise<void> {
    while (this.size < size) {
      if (this.failure) throw this.failure;
      await new Promise<void>((resolve) => (this.wake = resolve));
    }
  }

  private take(size: number): Uint8Array {
    if (size === 0) return EMPTY;
    const all = concat(this.chunks);
    this.size -= size;
    this.chunks = this.size > 0 ? [all.subarray(size)] : [];
    return all.subarray(0, size);
  }
}

const uint32At = (bytes: Uint8Array, at: number) => new DataView(bytes.buffer, bytes.byteOffset).getUint32(at);
