import { setTimeout } from 'node:timers/promises';

/** Returns a signal that follows several others until `unlink` is called. AbortSignal.any cannot be unlinked. */
export function link(...sources) {
  const controller = new AbortController();
  const abort = () => controller.abort(sources.find((source) => source?.aborted).reason);
  for (const source of sources) {
    if (source?.aborted) abort();
    source?.addEventListener('abort', abort);
  }
  const unlink = () => sources.forEach((source) => source?.removeEventListener('abort', abort));
  return { signal: controller.signal, unlink };
}

/** Waits, or rejects with the reason of the signal. */
export function sleep(delayMs, signal) {
  return setTimeout(delayMs, undefined, { signal }).catch(() => signal.throwIfAborted());
}
