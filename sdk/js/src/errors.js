import { PORT_ADVICE } from './causes.js';
import { millis } from './wire.js';

const STATUS_NAMES = [
  'OK', 'CANCELLED', 'UNKNOWN', 'INVALID_ARGUMENT', 'DEADLINE_EXCEEDED', 'NOT_FOUND', 'ALREADY_EXISTS',
  'PERMISSION_DENIED', 'RESOURCE_EXHAUSTED', 'FAILED_PRECONDITION', 'ABORTED', 'OUT_OF_RANGE', 'UNIMPLEMENTED',
  'INTERNAL', 'UNAVAILABLE', 'DATA_LOSS', 'UNAUTHENTICATED',
];

export class TenureError extends Error {
  name = 'TenureError';

  constructor(kind, message, { status, reason, retryAfterMs = 0, cause, endReason } = {}) {
    super(message, cause && { cause });
    Object.assign(this, { kind, status, reason, retryAfterMs });
    // It says why the hold is over, if the reason is HOLD_ENDED.
    Object.defineProperty(this, 'endReason', { value: endReason });
  }
}

export class LeaseHeldError extends Error {
  name = 'LeaseHeldError';

  constructor(lease) {
    super(`${lease.name} is held by "${lease.holder}"`);
    this.lease = lease;
  }
}

export class LeaseLostError extends Error {
  name = 'LeaseLostError';

  constructor(reason, cause) {
    const isAsked = reason === 'YIELDED' || reason === 'UNHEALTHY';
    super(`${isAsked ? 'the holder must step down' : 'the lease is no longer held'}: ${reason}`, cause && { cause });
    this.reason = reason;
  }
}

export class StillRunningError extends Error {
  name = 'StillRunningError';

  constructor(election) {
    super(`the work of the leader of ${JSON.stringify(election)} was cancelled but is still running: end this process`);
  }
}

export class StuckLeaderError extends Error {
  name = 'StuckLeaderError';

  constructor(token, overdueMs) {
    const ended = `the lease with token ${token} ended ${Math.round(overdueMs)} ms ago`;
    super(`${ended}, but its work is still running: restart this process`);
    Object.assign(this, { token, overdueMs });
  }
}

export const misuse = (message, cause) => new TenureError('misuse', message, { cause });
export const isTemporary = (error) => error?.kind === 'not_applied' || error?.kind === 'outcome_unknown';

/** Returns what the final error of a write means after an attempt whose outcome is unknown. */
export function afterDoubt(error) {
  if (error.kind !== 'refused' || error.reason === 'HOLD_ENDED') return error;
  const message = `an earlier attempt may take effect, although the last one was rejected: ${error.message}`;
  return new TenureError('outcome_unknown', message, { ...error, cause: error });
}

/** Returns the rejection behind an error of `afterDoubt`, and nothing for any other error. */
export const rejectionOf = (error) => (error?.cause?.kind === 'refused' ? error.cause : undefined);

function kindOf(status, reason, retryAfterMs) {
  switch (status) {
    case 'INVALID_ARGUMENT': case 'UNIMPLEMENTED':
      return 'misuse';
    case 'OUT_OF_RANGE': case 'NOT_FOUND': case 'ALREADY_EXISTS': case 'FAILED_PRECONDITION': case 'PERMISSION_DENIED':
      return 'refused';
    case 'RESOURCE_EXHAUSTED': case 'ABORTED': case 'UNAUTHENTICATED':
      return retryAfterMs > 0 ? 'not_applied' : 'refused';
    case 'UNAVAILABLE': case 'DEADLINE_EXCEEDED':
      return reason === 'OUTCOME_UNKNOWN' ? 'outcome_unknown' : 'not_applied';
    default:
      return 'outcome_unknown';
  }
}

/** Makes the error that a replica has described, for a call or for the data of a renewal. */
export function replicaError({ code, status = STATUS_NAMES[code], reason, message, retryDelay, endReason }) {
  const retryAfterMs = millis(retryDelay);
  return new TenureError(kindOf(status, reason, retryAfterMs), message, { status, reason, retryAfterMs, endReason });
}

/** Returns a message, or throws its error. One without an ErrorInfo of Tenure is from a proxy, and proves nothing. */
export function parseMessage(httpStatus, text) {
  const message = text.startsWith('{') ? JSON.parse(text) : {};
  if (httpStatus === 200 && message.header) return message;
  const details = message.error?.details ?? [];
  const { reason, metadata } = details.find((detail) => detail.domain === 'tenure.dev') ?? {};
  const retryDelay = details.find((detail) => detail.retryDelay)?.retryDelay;
  if (reason) throw replicaError({ ...message.error, reason, retryDelay, endReason: metadata?.reason });
  const advice = httpStatus < 500 ? `: check the URL, and ${PORT_ADVICE}` : '';
  const problem = `the response with HTTP status ${httpStatus} is not from a replica`;
  throw new TenureError('outcome_unknown', problem + advice);
}
