// Checks the options of calls, because JavaScript has no compiler that would. No message shows a value.
import { types } from 'node:util';
import { misuse } from './errors.js';

/** @typedef {(value: unknown, name: string) => unknown} Check Returns the value to use, or throws. */
/** @typedef {Record<string, Check>} Checks The options of a call, by name. */

const MAX_LIMIT = 2 ** 32 - 1;
const MAX_SHARDS = 131_072;
const MAX_DELAY_MS = 24 * 3600 * 1000;

/**
 * Reads a string as a number, because variables of the environment are strings.
 * @param {unknown} value
 */
const numeric = (value) => (typeof value === 'string' && value.trim() !== '' ? Number(value) : value);

/** @type {Check} */
const unchecked = (value) => value;

/** @type {Check} */
function milliseconds(value, name) {
  const number = numeric(value);
  if (typeof number === 'number' && !Number.isNaN(number)) return number;
  throw misuse(`the duration ${name} must be a number of milliseconds, such as 15_000`);
}

/**
 * @param {string} what
 * @param {(value: unknown) => boolean} holds
 * @returns {Check}
 */
const mustBe = (what, holds) => (value, name) => {
  if (holds(value)) return value;
  throw misuse(`the option ${name} must be ${what}`);
};

/** @type {Check} */
function delay(value, name) {
  const number = Number(milliseconds(value, name));
  if (number >= 0 && number <= MAX_DELAY_MS) return number;
  throw misuse(`the duration ${name} must be from 0 to 24 hours`);
}

/**
 * @param {number} least
 * @param {number} most
 * @returns {Check}
 */
const whole = (least, most) => (value, name) => {
  const number = numeric(value);
  if (typeof number === 'number' && Number.isInteger(number) && number >= least && number <= most) return number;
  throw misuse(`the option ${name} must be a whole number from ${least} to ${most}`);
};

/** @param {unknown} value */
export const isSignal = (value) => typeof Object(value).throwIfAborted === 'function';
const flag = mustBe('true or false', (value) => typeof value === 'boolean');
const text = mustBe('a string', (value) => typeof value === 'string');
const callback = mustBe('a function', (value) => typeof value === 'function');
const pem = mustBe('a string or a Buffer in PEM', (value) => typeof value === 'string' || types.isUint8Array(value));

/** @type {Check} */
function interval(value, name) {
  const number = Number(milliseconds(value, name));
  if (number > 0 && number <= MAX_DELAY_MS) return number;
  throw misuse(`the duration ${name} must be above 0, and at most 24 hours`);
}

/** @type {Checks} */
export const ABORTABLE = { signal: mustBe('an AbortSignal, such as AbortSignal.timeout(60_000)', isSignal) };
/** @type {Checks} */
export const CLIENT = {
  urls: unchecked,
  namespace: unchecked,
  timeoutMs: milliseconds,
  caFile: unchecked,
  certFile: unchecked,
  keyFile: unchecked,
  caPem: pem,
  certPem: pem,
  keyPem: pem,
  bearerToken: mustBe('a string or a function', (value) => !value || ['string', 'function'].includes(typeof value)),
  tokenFile: unchecked,
  discovery: flag,
  standbyConnection: flag,
};
/** @type {Checks} The options that every kind of hold has. */
const TERMS = {
  holder: unchecked,
  durationMs: milliseconds,
  stopBeforeMs: milliseconds,
  reclaim: flag,
  data: unchecked,
  labels: unchecked,
  drainMs: delay,
  guarded: flag,
};
/** @type {Checks} */
const QUEUE = {
  claimFirst: flag,
  onQueued: callback,
  priority: whole(Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER),
  preemptAfterMs: delay,
};
/** @type {Checks} */
const HOLD = { ...TERMS, ...QUEUE, limit: whole(1, MAX_LIMIT), weight: whole(1, MAX_LIMIT), shared: flag };
/** @type {Checks} */
export const WORKER = { ...TERMS, ...ABORTABLE };
/** @type {Checks} */
export const CLOSE_GROUP = { keep: flag };
/** @type {Checks} */
export const ONCE = { ...TERMS, ...QUEUE, atMostOnce: flag, releaseOnError: flag, ...ABORTABLE };
/** @type {Checks} */
export const LEASE = { ...HOLD, ...ABORTABLE };
/** @type {Checks} */
export const RUN_UNTIL = {
  onStopped: callback,
  onNewLeader: callback,
  healthCheck: callback,
  healthCheckIntervalMs: interval,
  healthCheckTimeoutMs: interval,
  healthCheckFailures: whole(1, Number.MAX_SAFE_INTEGER),
};
/** @type {Checks} */
export const HEARTBEAT = {
  namespace: text,
  holder: text,
  durationMs: milliseconds,
  renewEveryMs: milliseconds,
  retentionMs: milliseconds,
  data: unchecked,
  labels: unchecked,
  guarded: flag,
};
/** @type {Checks} */
export const STOP_HEARTBEAT = { keep: flag };
/** @type {Checks} */
export const NODES = { namespace: text, allNamespaces: flag, labelSelector: text };
/** @type {Checks} One of several leases has no signal of its own. */
export const REQUEST = { name: unchecked, ...HOLD };
/** @type {Checks} */
export const RELEASE = { successor: text, ...ABORTABLE };
/** @type {Checks} */
export const REVOKE = { holderIsDead: flag, ...ABORTABLE };
/** @type {Checks} */
export const YIELD = { token: whole(1, Number.MAX_SAFE_INTEGER), drainMs: delay, ...RELEASE };
/** @type {Checks} */
export const LIST = {
  labelSelector: unchecked,
  allNamespaces: unchecked,
  subleasesOf: text,
  pageSize: unchecked,
  ...ABORTABLE,
};
/** @type {Checks} A watch has no pages, but programs give it the selection of the list before it. */
export const WATCH = { name: unchecked, afterRevision: unchecked, sendInitial: unchecked, ...LIST };

/**
 * Returns the checked number of shards of a group.
 * @param {unknown} count
 */
export const checkCount = (count) => whole(1, MAX_SHARDS)(count, 'count');

/**
 * Returns a due time in the form of the API.
 * @param {Date} due
 * @returns {string}
 */
export function dueTimeOf(due) {
  if (!(types.isDate(due) && due.getTime() >= 1000 && due.getUTCFullYear() <= 9999)) {
    throw misuse('due must be a Date after 1970: the time for which the run is scheduled');
  }
  return due.toISOString().replace(/\.\d+Z$/, 'Z');
}

/**
 * Returns a name without what people remember wrongly: capitals, separators, the unit and the plural.
 * @param {string} name
 */
const stem = (name) => name.toLowerCase().replace(/[-_]|(ms|millis|(milli)?seconds|secs?|s)$/g, '');

/**
 * Returns a checked copy of the options. Throws the kind "misuse" for an unknown one.
 * @param {string} call The name of the call in messages.
 * @param {Record<string, unknown> | undefined} options
 * @param {Checks} checks
 * @param {Record<string, unknown>} [inEffect] The options of an earlier call. A program may repeat them here.
 * @returns {Record<string, unknown>}
 */
export function checkOptions(call, options = {}, checks = ABORTABLE, inEffect = {}) {
  const known = Object.keys(checks);
  const isAbortable = isSignal(options?.signal);
  if ((Object.prototype.toString.call(options) !== '[object Object]' && !isAbortable) || isSignal(options)) {
    throw misuse(`the options of ${call} must be an object with fields of these names: ${known.join(', ')}`);
  }
  for (const [name, value] of Object.entries(options)) {
    if (known.includes(name) || value === undefined || value === inEffect[name]) continue;
    const unknown = `${call} has no option ${JSON.stringify(name)}`;
    const meant = known.find((it) => stem(it) === stem(name) && options[it] === undefined);
    throw misuse(`${unknown}: use ${meant ?? `one of ${known.join(', ')}`}`);
  }
  const given = known.map((name) => /** @type {const} */ ([name, options[name]])).filter(([, it]) => it !== undefined);
  return Object.fromEntries(given.map(([name, value]) => [name, value === null ? null : checks[name](value, name)]));
}
