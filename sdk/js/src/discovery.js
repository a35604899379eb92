// Finds the other replicas of a cluster by their identity leases. An advertised address may lead nowhere or to another
// cluster, as behind NAT. So none is used before a replica of the same cluster has answered there.
import { now } from './clock.js';
import { Endpoint } from './endpoint.js';

const MAX_INTERVAL_MS = 30_000;
/** The interval at first and after a failure, when replicas may be starting or moving. It doubles with each round. */
const MIN_INTERVAL_MS = 1000;
/** A stale read, which a replica answers without a majority, too. No cluster has more than 64 replicas. */
const IDENTITIES =
  '/v1/namespaces/tenure-system/leases?labelSelector=tenure.dev/identity%3Dtenured&stale=true&pageSize=64';

/** @typedef {{ state?: string, holderData?: string }} Identity */
/** @typedef {{ header: { clusterId?: string }, leases?: Identity[] }} Answer */
/** @typedef {(endpoint: Endpoint, path: string) => Promise<Answer>} Ask Makes one attempt in the background. */

/** Adds the replicas that come to the endpoints of a client, and removes those that go. Given ones stay. */
export class Discovery {
  #order;
  #given;
  #certificates;
  #ask;
  #began = -Infinity;
  #interval = MIN_INTERVAL_MS;
  #isBusy = false;

  /**
   * @param {import('./order.js').Order} order
   * @param {import('./credentials.js').Certificates | undefined} certificates
   * @param {Ask} ask
   */
  constructor(order, certificates, ask) {
    this.#order = order;
    this.#given = new Set(order.endpoints);
    this.#certificates = certificates;
    this.#ask = ask;
  }

  /** Brings the next round forward. */
  hurry() {
    this.#interval = MIN_INTERVAL_MS;
  }

  /**
   * Asks a replica that works for the others, if that is due. An idle client thus sends nothing.
   * @param {Endpoint} source
   */
  async answered(source) {
    if (this.#isBusy || now() - this.#began < this.#interval) return;
    [this.#isBusy, this.#began] = [true, now()];
    this.#interval = Math.min(this.#interval * 2, MAX_INTERVAL_MS);
    // A failure leaves the endpoints as good as they were.
    await this.#round(source).catch(() => {});
    this.#isBusy = false;
  }

  /** @param {Endpoint} source */
  async #round(source) {
    const { header, leases = [] } = await this.#ask(source, IDENTITIES);
    const advertised = new Set(leases.flatMap((lease) => urlsOf(lease, new URL(source.label).protocol)));
    if (advertised.size === 0 || !header.clusterId) return;
    this.#order.forget((endpoint) => !this.#given.has(endpoint) && !advertised.has(endpoint.label));
    const probes = [...advertised].map(async (url) => {
      if (this.#order.endpoints.some(({ label }) => label === url)) return;
      const endpoint = new Endpoint(url, this.#certificates);
      const answer = await this.#ask(endpoint, IDENTITIES);
      if (answer.header.clusterId === header.clusterId) this.#order.add(endpoint);
    });
    await Promise.allSettled(probes);
  }
}

/**
 * Returns the URL that a live replica advertises, if there is one.
 * @param {Identity} lease
 * @param {string} scheme
 * @returns {string[]}
 */
function urlsOf({ state, holderData = '' }, scheme) {
  try {
    const { kube } = JSON.parse(Buffer.from(holderData, 'base64').toString());
    return state === 'HELD' && kube ? [new URL(`${scheme}//${kube}`).origin] : [];
  } catch {
    return [];
  }
}
