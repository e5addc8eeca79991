/** An app: the kinds that are deployed together, their manifest, and the running of their tasks. */
import { canonical } from "./canonical.js";
import { Changes } from "./changes.js";
import { type Declared, checkResult } from "./checks.js";
import { marshal, unmarshal } from "./codec.js";
import { Context, Turn, refusalOf } from "./context.js";
import { failure } from "./failure.js";
import { step as jsonStep } from "./jsonfield.js";
import { Definition, Kind, type KindOptions, SinkDefaults } from "./kind.js";
import { Limits } from "./limits.js";
import { STRAY_PROMISE, isLoose, misbehave, watchPromises, watchRequests } from "./mistakes.js";
import { EMPTY, type Host, type RawCall, type Result, type Task, compare, succeeded } from "./protocol.js";
import { protoFiles } from "./protos.js";
import { marshalOver } from "./rebuilt.js";
import { Enum, type Fields, Message, type RequiredNames, type Types, declaredTypes } from "./schema.js";
import { ForeignCommand, type StepQuery, stepQuery } from "./steps.js";
import { Worker, type WorkerOptions } from "./worker.js";

// A task's remaining steps are left to the node once its states add up to this, or after this time.
const MAX_TASK_BYTES = 1 << 20;
const MAX_TASK_MS = 250;

/** A message without fields, for a reply that says nothing. */
export const Empty = new Message<Record<never, never>>("google.protobuf.Empty", {});

/** The options of an App. */
export interface AppOptions {
  /** The destinations of events other than the app's own kinds and declared sinks. */
  emitsTo?: readonly string[] | undefined;
  /** Only the library reads this, to refuse false. */
  strict?: true | undefined;
  /** Only the library reads this, to refuse false. */
  applyValidators?: true | undefined;
  /** Only the library reads this, to refuse false. */
  plainDecimals?: true | undefined;
}

// These options of version 0.13.0 can no longer be turned off.
const ALWAYS_ON = {
  strict: "every app is strict: remove the option, run your tests, and correct the handlers that fail",
  applyValidators: "handlers always get what their schemas return: remove the option, and the transforms that must not apply",
  plainDecimals: "sinks always send decimals without an exponent: remove the option",
};

/** A set of kinds. Its name is the protobuf package of their messages, such as "bank.v1". */
export class App {
  /** Only the library uses this. */
  readonly definitions = new Map<string, Definition>();
  private readonly messages: Message<object>[] = [];
  private readonly plainDecimals = new SinkDefaults({ plain_decimals: true });
  private declared: Declared = { messages: new Set(), destinations: new Set() }; // by the latest manifest

  constructor(readonly name: string, private readonly options: AppOptions = {}) {
    for (const [option, advice] of Object.entries(ALWAYS_ON)) {
      if (!(Reflect.get(options, option) ?? true)) throw new TypeError(`${option} cannot be false, because ${advice}`);
    }
  }

  /** Declares a message. A name with dots is a full name, for a message of another package. */
  message<T extends object, F = unknown>(name: string, fields: Fields<T> & F): Message<T, RequiredNames<F>> {
    const message = new Message<T, RequiredNames<F>>(this.qualify(name), fields);
    this.messages.push(message);
    return message;
  }

  /** Declares an enum that is stored as a number. One member must be 0. Use it in a field with choice. formerNames lets a deploy accept renamed members. */
  enum<N extends string>(name: string, members: Record<N, number>, options: { formerNames?: Partial<Record<NoInfer<N>, readonly string[]>> | undefined } = {}): Enum<N> {
    return new Enum(this.qualify(name), members, options.formerNames);
  }

  /** Declares a kind, whose state is a message. */
  kind<S extends object>(name: string, state: Message<S>, options: KindOptions = {}): Kind<S> {
    if (this.definitions.has(name)) throw new TypeError(`the app already has a kind ${name}`);
    const definition = new Definition(name, state, options);
    if (this.options.plainDecimals) definition.sinkDefaults = this.plainDecimals;
    this.definitions.set(name, definition);
    return new Kind(name, state, definition);
  }

  /** Declares a command of a kind outside this app, for sagas and requesters. Name the kind in emitsTo. */
  foreignCommand<C extends object, R extends object, K = never>(kind: string, message: Message<C, K>, reply: Message<R>): ForeignCommand<C, R, K> {
    this.messages.push(message, reply);
    return new ForeignCommand(kind, message, reply);
  }

  /** Declares a query of a kind outside this app, for sagas. Name the kind in emitsTo. */
  foreignQuery<Q extends object, R extends object, K = never>(kind: string, query: Message<Q, K>, reply: Message<R>): StepQuery<Q, R, K> {
    this.messages.push(query, reply);
    return stepQuery(kind, query);
  }

  /** Returns the line of JSON that "writ deploy" stores. Its hash identifies this version of the app. */
  manifest(): string {
    const protos = protoFiles(this.types()), kinds = Array.from(this.definitions.values(), (kind) => kind.manifest());
    const { emitsTo = [] } = this.options, hasSinks = emitsTo.length > 0 || kinds.some(({ sinks }) => sinks);
    return JSON.stringify(canonical(JSON.parse(JSON.stringify({ app: this.name, protos, emits_to: emitsTo, full_requests: hasSinks, kinds }))));
  }

  /** Runs the handlers for a cluster until SIGTERM or Ctrl-C. It needs Node.js. */
  async run(options: WorkerOptions = {}): Promise<void> {
    await (await this.start(options)).runUntilSignal();
  }

  /** Is like run, but returns the running worker and leaves signals alone. */
  start(options: WorkerOptions = {}): Promise<Worker> {
    this.checkFunctions();
    const limits = new Limits([...this.definitions].flatMap(([kind, { limits }]) => limits.map((limit) => ({ kind, ...limit }))));
    return Worker.start(this.name, this.manifest(), (task, host) => this.runTask(task, host), (call) => this.runCall(call), limits, options);
  }

  /** Only the library uses this. */
  runTask(task: Task, { beginStep, limit, checks }: Host = {}): Result[] {
    const results: Result[] = [];
    const changes = new Changes(), end = performance.now() + MAX_TASK_MS;
    let { state = EMPTY, exists = false } = task;
    let size = 0, turn: Turn;
    const stopWatching = watchPromises((promise) => turn.promises.push(promise));
    try {
      for (const step of task.steps) {
        beginStep?.();
        turn = new Turn(task, step, state, exists, changes);
        jsonStep.turn = turn;
        jsonStep.readings = jsonStep.messages = jsonStep.completed = undefined;
        let result: Result;
        try {
          result = limit ? limit(() => this.runStep(turn)) : this.runStep(turn);
        } catch (error) {
          if (beginStep && !turn.need) console.error(`writ: the handler of ${step.message.type} failed for ${task.kind}/${task.id}:`, error);
          const failed = failure(error, `the handler threw ${typeof error === "object" ? "an object that is not an Error" : String(error)}`);
          result = beginStep ? failed : { error: failed.stack || failed.error }; // a test kit shows only the error
        }
        if (turn.need) result = { need: turn.need };
        if (turn.promises.length > 0) {
          const promises = turn.promises.filter(isLoose), ended = turn, index = results.length, stray = { error: `the handler ${STRAY_PROMISE}` };
          const fail = (wrong: boolean) => void (wrong && index < results.length && results.splice(index, Infinity, stray));
          for (const promise of promises) promise.catch(() => undefined); // an unhandled rejection would end the process
          if (!result.need && !result.error) {
            if (checks) checks.push(misbehave(promises, () => this.effects(ended), step.message.type).then(fail));
            else result = stray;
          }
        }
        results.push(result);
        if (succeeded(result) && step.handler !== "query") {
          [state, exists] = [result.state ?? state, true];
          for (const change of turn.changes) changes.add(change);
        }
        size += (result.state?.length ?? 0) + (result.reply?.length ?? 0);
        if (size > MAX_TASK_BYTES || result.delete || result.need || result.error || (beginStep && performance.now() > end)) break;
      }
    } finally {
      jsonStep.turn = jsonStep.readings = jsonStep.messages = jsonStep.completed = undefined;
      stopWatching();
    }
    return results;
  }

  /** Only the library uses this. */
  checkFunctions(): void {
    const kinds = [...this.definitions.values()];
    for (const { requests, functions } of kinds) {
      for (const key of requests) {
        const [sink = "", request] = key.split(" "), inWorker = kinds.some(({ workerSinks }) => workerSinks.has(sink));
        if (inWorker && !functions.has(key)) throw new TypeError(`the sink ${sink} has no function for ${request}: declare one with sink.function()`);
        if (!inWorker && functions.has(key)) throw new TypeError(`the function of the sink ${sink} would never run: declare it with { worker: { key_window: "24h" } }`);
      }
    }
  }

  /** Only the library uses this. */
  async runCall(call: RawCall, quiet = false): Promise<Result> {
    const run = this.definitions.get(call.source.kind)?.functions.get(`${call.sink} ${call.message.type}`);
    return run ? run(call, quiet) : { error: "the call does not match the manifest" };
  }

  private runStep(turn: Turn): Result {
    const { task, step: { handler: role, message, source, saga, answer }, stored } = turn;
    const kind = this.definitions.get(task.kind);
    const key = role === "answer" ? `${answer?.unknown ? "unknown answer" : "answer"} ${source?.kind} ${message.type}`
      : saga ? `saga ${message.type} ${saga.step}` : `${role} ${message.type}`;
    const handler = kind?.handlers.get(key);
    if (!kind || !handler) throw new Error(`the kind ${task.kind} has no handler for the ${key}`);
    const state = (turn.state = unmarshal(kind.state, stored));
    let { result } = turn;
    try {
      const reply = watchRequests(result, () => handler(new Context(turn), state, message.data ?? EMPTY)) ?? undefined;
      if (turn.changes.length > 0) result.entries = turn.changes;
      if (role === "query") {
        const changed = Object.keys(result).filter((name) => name !== "logs");
        if (changed.length > 0) throw new Error(`a query must change nothing, but this one has ${changed.join(", ")}`);
        result = { reply };
      } else {
        const next = marshalOver(kind.state, state, () => stored);
        result = { ...result, reply, state: compare(next, stored) === 0 ? undefined : next };
      }
    } catch (error) {
      const refusal = refusalOf(error);
      if (!refusal) throw error;
      result = refusal;
    }
    checkResult(result, role, kind, this.declared);
    return result;
  }

  /** Returns a text that changes whenever a handler changes its state or uses its context. */
  private effects({ task, state, result, changes }: Turn): string {
    const sizes = Object.entries(result).map(([name, value]) => [name, Array.isArray(value) && value.length]).filter(([name]) => name !== "logs");
    try {
      return JSON.stringify([marshal(this.definitions.get(task.kind)?.state ?? Empty, state).join(), sizes, changes.length]);
    } catch { // a handler that refuses its message may leave any state
      return "";
    }
  }

  private types(): Types {
    const kinds = [...this.definitions.values()], { emitsTo } = this.options;
    const types = declaredTypes([...this.messages, ...kinds.flatMap((kind) => [...kind.messages])]);
    this.declared = { messages: new Set(types.keys()), destinations: new Set([...this.definitions.keys(), ...(emitsTo ?? [])]) };
    return types;
  }

  private qualify(name: string): string {
    return name.includes(".") ? name : `${this.name}.${name}`;
  }
}
