// This is the public API, which index.d.ts documents.
export { Client } from './src/client.js';
export { LeaseHeldError, LeaseLostError, StillRunningError, StuckLeaderError, TenureError } from './src/errors.js';
export { safeName } from './src/safe-name.js';
