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

/** Returns a signal that follows another after a delay, until `unlink` is called. */
export function delayed(source, delayMs) {
  const controller = new AbortController();
  const { signal, unlink } = link(source);
  const abort = () => setTimeout(delayMs, undefined, { ref: false }).then(() => controller.abort(signal.reason));
  if (signal.aborted) abort();
  else signal.addEventListener('abort', abort);
  return { signal: controller.signal, unlink };
}

/** Waits for work, or rejects with the reason of the signal. The work goes on. */
export function unlessAborted(work, source) {
  const { signal, unlink } = link(source);
  const aborted = new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)));
  return Promise.race([work, aborted]).finally(unlink);
}

/** Waits, or rejects with the reason of the signal. */
export function sleep(delayMs, signal, { ref = true } = {}) {
  return setTimeout(delayMs, undefined, { signal, ref }).catch(() => signal.throwIfAborted());
}

/**
 * Makes a signal call `check` before each query. The timer that would abort it is late in a blocked event loop.
 * @param {AbortSignal} signal
 * @param {() => unknown} check
 * @returns {AbortSignal}
 */
export function checkedBy(signal, check) {
  const read = (name) => {
    check();
    return Reflect.get(AbortSignal.prototype, name, signal);
  };
  return Object.defineProperties(signal, {
    aborted: { get: () => read('aborted'), configurable: true },
    reason: { get: () => read('reason'), configurable: true },
    throwIfAborted: { value: () => read('throwIfAborted').call(signal), configurable: true, writable: true },
  });
}
