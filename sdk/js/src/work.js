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
