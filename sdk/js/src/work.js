// Makes sure that the work of an election or a run happens under its lease.
import { types } from 'node:util';
import { misuse } from './errors.js';

const LAZY_WORK = 'the work must not be a generator, which would run after the release: iterate in the work';

/**
 * Refuses work that would not run when it is called.
 * @param {unknown} work
 */
export function checkWork(work) {
  if (types.isGeneratorFunction(work)) throw misuse(LAZY_WORK);
}

/**
 * Throws the loss of a lease if its signal has one, with the error of the work attached.
 * @param {AbortSignal} signal
 * @param {unknown} error
 */
export function throwIfLost(signal, error) {
  if (!signal.aborted) return;
  const loss = signal.reason;
  const isSameLoss = error === loss || (error instanceof Error && error.name === 'AbortError' && error.cause === loss);
  // `cause` is for the failed renewal. Node.js prints `errors` as for an AggregateError, and JSON omits it.
  if (!isSameLoss) Object.defineProperty(loss, 'errors', { value: [error], configurable: true, writable: true });
  throw loss;
}
