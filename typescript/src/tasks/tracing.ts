// Links the spans of a task's submitter and handler, with the same names as the Rust and Python clients.
//
// This module uses the SDK that the application has registered with OpenTelemetry's API, whose copies all
// share one global object. The package thus needs no dependency, which would also be one more thing to
// bundle.

import type * as otel from "@opentelemetry/api";
import { AtomixError } from "../errors.js";

interface Registry {
  trace?: otel.TracerProvider;
  context?: otel.ContextManager;
}

const REGISTRY = Symbol.for("opentelemetry.js.api.1");
const CURRENT_SPAN = Symbol.for("OpenTelemetry Context Key SPAN");
// eslint-disable-next-line @typescript-eslint/no-unsafe-enum-assignment -- Only types are imported.
const [PRODUCER, CONSUMER, ERROR] = [3, 4, 2] as [otel.SpanKind, otel.SpanKind, otel.SpanStatusCode];
const TRACEPARENT = /^(?!ff)[\da-f]{2}-(?!0{32})([\da-f]{32})-(?!0{16})([\da-f]{16})-([\da-f]{2})/;
/** The servers' limit for a task's headers, less some room for the trace context. */
const HEADER_BYTES = 15 * 1024;

type Headers = Readonly<Record<string, string>>;

function registry(): Registry {
  return (globalThis as { [REGISTRY]?: Registry })[REGISTRY] ?? {};
}

/** A span for an operation on a task queue. It does nothing if the application has no SDK. */
export class Span {
  readonly #span: otel.Span | undefined;

  private constructor(operation: string, path: string, options: otel.SpanOptions) {
    const { trace, context } = registry();
    const attributes = trace && {
      "messaging.system": "atomix",
      "messaging.destination.name": path,
      "messaging.operation.name": operation,
      "messaging.operation.type": operation,
    };
    this.#span = trace
      ?.getTracer("atomix")
      .startSpan(`${operation} ${path}`, { ...options, attributes }, context?.active());
  }

  static sending(path: string): Span {
    return new Span("send", path, { kind: PRODUCER });
  }

  /**
   * Starts a new trace. With the submitter as its parent, a task that submits itself would be an endless one.
   */
  static processing(path: string, headers: Headers): Span {
    const parent = Object.entries(headers).find(([name]) => name.toLowerCase() === "traceparent")?.[1];
    const [, traceId, spanId = "", flags = ""] = TRACEPARENT.exec(parent ?? "") ?? [];
    const links = traceId
      ? [{ context: { traceId, spanId, traceFlags: parseInt(flags, 16), isRemote: true } }]
      : [];
    return new Span("process", path, { kind: CONSUMER, root: true, links });
  }

  /** Adds this span's context to a task's headers, unless they have one or would get too large. */
  addTo(headers: Headers | undefined): Headers | undefined {
    if (!this.#span) return headers;
    const { traceId, spanId, traceFlags, traceState } = this.#span.spanContext();
    const traceparent = `00-${traceId}-${spanId}-${traceFlags.toString(16).padStart(2, "0")}`;
    const own = Object.entries(headers ?? {});
    const bytes = own.reduce((sum, pair) => sum + Buffer.byteLength(pair.join("")) + 16, 0);
    const isTraced = own.some(([name]) => /^trace(parent|state)$/i.test(name));
    if (isTraced || bytes > HEADER_BYTES || !TRACEPARENT.test(traceparent)) return headers;
    const tracestate = traceState?.serialize();
    return { ...headers, traceparent, ...(tracestate ? { tracestate } : {}) };
  }

  /** Runs `work` with this span as the current one. */
  run<T>(work: () => T): T {
    const { context } = registry();
    return this.#span && context
      ? context.with(context.active().setValue(CURRENT_SPAN, this.#span), work)
      : work();
  }

  set(name: string, value: string | number): void {
    this.#span?.setAttribute(name, value);
  }

  /**
   * Marks the span as failed. Error messages may contain the application's data, so they are never reported.
   */
  fail(cause: unknown): void {
    const type = cause instanceof AtomixError ? cause.effect.replace("-", "_") : cause;
    this.#span
      ?.setAttribute("error.type", typeof type === "string" ? type : "not_done")
      .setStatus({ code: ERROR });
  }

  end(): void {
    this.#span?.end();
  }
}
