// Sends the attempts of a renewal or claim as the renewal policy decides, and tells it how they end.
import { MAX_SLEEP_MS, now } from './clock.js';
import { isTemporary, replicaError, TenureError } from './errors.js';
import { CLAIM_TIME_MS } from './hold.js';
import { Load, Race, Schedule } from './renewal-policy.js';
import { first } from './transport.js';

/** The longest duration of a lease. A claim may have no deadline. */
const MAX_ATTEMPT_MS = 24 * 3600 * 1000;

/** @typedef {import('./transport.js').Transport} Transport */
/** @typedef {{ sent: number, results: Untyped[], overloaded?: boolean }} Answer The first response, and its sending. */
/**
 * @typedef {object} Plan
 * @property {number} left The time within which the request should succeed.
 * @property {number} interval
 * @property {(at: number) => number} timeLeft Returns the time for which a response is still of use.
 * @property {(failure: TenureError) => void} [onTrouble] Is told why there is no response yet.
 */

/** Prepares a renewal, whose results are one for each item. */
export function renewCall(/** @type {object[]} */ items, /** @type {object} */ options) {
  const check = (/** @type {Untyped} */ { results = [] }) => {
    if (results.length !== items.length) throw new Error(`${items.length} renewals got ${results.length} results`);
    for (const { renewed, lost } of results) {
      if (!renewed && !lost) throw new Error('a result says neither renewed nor lost');
      if (renewed?.dataError) throw replicaError(renewed.dataError);
    }
  };
  return { path: () => '/v1/renew', body: { items }, check, mayTakeReserved: true, ...options };
}

/**
 * Renews grants of a duration for the first time. They stand still in an outage, so it goes on until the deadline.
 * @type {(transport: Transport, call: import('./transport.js').Call, duration: number, end: number) => Promise<Answer>}
 */
export const claim = (transport, call, duration, end) =>
  renew(transport, call, { left: Math.min(duration, CLAIM_TIME_MS), interval: 0, timeLeft: (at) => end - at });

/**
 * Rejects once no response can help, and with a refusal unless another attempt is open.
 * @type {(transport: Transport, call: import('./transport.js').Call, plan: Plan) => Promise<Answer>}
 */
export async function renew(transport, call, { left, interval, timeLeft, onTrouble }) {
  const { order, pool } = transport;
  const schedule = new Schedule(now(), left, interval, transport.load);
  /** @type {Race<import('./endpoint.js').Endpoint>} */
  const race = new Race();
  /** @type {{ route: import('./transport.js').Route, stop: AbortController }[]} In the order of the race. */
  const open = [];
  /** @type {{ answer?: Answer, refusal?: unknown, failure?: TenureError, wake?: () => void }} */
  const news = {};
  const wake = () => news.wake?.();
  const silence = () => `${open[0]?.route.endpoint.label ?? order.current.label}: the replica did not respond in time`;

  /** @type {(endpoint: import('./endpoint.js').Endpoint, timeoutMs: number) => Promise<void>} */
  const send = async (endpoint, timeoutMs) => {
    // The connection and the address of a silent attempt may be to blame.
    for (const { route } of open) if (route.endpoint === endpoint) transport.disconnect(route);
    const [sent, leads, stop] = [now(), endpoint !== order.current, new AbortController()];
    /** @type {import('./transport.js').Route} */
    const route = { endpoint, isRenewal: true, leftMs: left };
    open.push({ route, stop });
    try {
      const messages = transport.attempt({ ...call, signal: stop.signal }, timeoutMs, route);
      const { results, overloaded } = await first(messages);
      if (leads) order.follow(endpoint);
      news.answer ??= { sent, results, overloaded };
      transport.load = Load.ofResponse(now(), sent, schedule, overloaded);
      transport.standby.renewed(Object(route.connection));
    } catch (error) {
      if (stop.signal.aborted) return;
      const [attempt, failure] = [open.findIndex((it) => it.route === route), Object(error)];
      open.splice(attempt, 1);
      const how = { hasConnected: Boolean(route.isSent), retryAfter: failure.retryAfterMs };
      race.failed(now(), schedule, attempt, how, Math.random());
      news.failure = failure;
      if (!isTemporary(failure) && open.length === 0) news.refusal = failure;
    }
    wake();
  };

  // The reserved connection may lead to an endpoint that another call has left.
  const reserved = order.endpoints.filter((it) => it === pool.reserved);
  call.signal?.addEventListener('abort', wake);
  try {
    for (let end = Infinity; !news.answer; ) {
      call.signal?.throwIfAborted();
      if (news.refusal) throw news.refusal;
      const at = now();
      end = Math.min(end, at + timeLeft(at));
      const step = race.step(at, schedule, end, [...new Set([...reserved.splice(0), ...order.endpoints])]);
      if (!step) throw new TenureError('outcome_unknown', news.failure?.message ?? silence(), Object(news.failure));
      if ('send' in step) send(step.send, Math.min(Math.ceil(end - at), MAX_ATTEMPT_MS));
      else {
        const timer = Object(setTimeout(wake, Math.min(Math.ceil(step.wait - at), MAX_SLEEP_MS)));
        if (call.isBackground) timer.unref();
        await new Promise((resolve) => Object.assign(news, { wake: resolve }));
        clearTimeout(timer);
        if (!news.answer) onTrouble?.(news.failure ?? new TenureError('outcome_unknown', silence()));
      }
    }
    return news.answer;
  } finally {
    call.signal?.removeEventListener('abort', wake);
    for (const { route, stop } of open) {
      Object.assign(route, { isGivenUp: !call.signal?.aborted, isDetached: Boolean(news.answer) });
      stop.abort();
    }
  }
}
