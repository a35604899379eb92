// Keeps the order in which a client tries the replicas. See docs/contributing/sdk-rules.md.
import { now, randomDelay } from './clock.js';

/** @typedef {import('./endpoint.js').Endpoint} Endpoint */

/** The bounds of the time until a client looks for its home, after it was built and after a failure. */
const FIRST_SEARCH_MS = { least: 1000, most: 5000 };
const LATER_SEARCH_MS = { least: 30_000, most: 60_000 };

/** @type {(one: Endpoint, other: Endpoint) => number} */
const byRank = (one, other) => one.rank - other.rank;

export class Order {
  /** @type {Endpoint[]} The one in use comes first. The others follow by their rank, and those that failed last. */
  endpoints;
  /** @type {Endpoint[]} The endpoints that have failed since the last search, with the latest last. */
  #failed = [];
  /** @type {Endpoint | undefined} That of the standby connection, which follows the one in use until it fails. */
  #preferred;
  /** The time of the next search. It is infinite from a search until a failure. */
  #searchDue = now() + randomDelay(FIRST_SEARCH_MS);
  #onChange;

  /**
   * @param {Endpoint[]} endpoints
   * @param {() => void} onChange
   */
  constructor(endpoints, onChange) {
    this.endpoints = endpoints.toSorted(byRank);
    this.#onChange = onChange;
  }

  get current() {
    return this.endpoints[0];
  }

  /** @param {Endpoint} endpoint */
  add(endpoint) {
    this.endpoints.push(endpoint);
    this.#sort(this.current);
  }

  /** @param {(endpoint: Endpoint) => boolean} isGone It does not remove the endpoint in use. */
  forget(isGone) {
    this.endpoints = this.endpoints.filter((it) => it === this.current || !isGone(it));
    this.#failed = this.#failed.filter((it) => this.endpoints.includes(it));
  }

  /**
   * Prefers all other endpoints to one that has failed.
   * @param {Endpoint} endpoint
   * @param {Endpoint} [next] The one to go on with.
   */
  avoid(endpoint, next = endpoint === this.current ? undefined : this.current) {
    this.#markFailed(endpoint);
    this.#sort(next);
  }

  /**
   * Makes an endpoint the next to be tried. Without one, it restores the usual order.
   * @param {Endpoint} [endpoint]
   */
  prefer(endpoint) {
    this.#preferred = endpoint;
    this.#sort(this.current);
  }

  /**
   * Goes on with an endpoint that has answered a renewal in place of the current one.
   * @param {Endpoint} endpoint
   */
  follow(endpoint) {
    if (endpoint !== this.current) this.#markFailed(this.current);
    this.#sort(endpoint);
  }

  /** Returns the endpoints by their rank, if a search is due. */
  beginSearch() {
    if (this.endpoints.length < 2 || this.#searchDue === Infinity || now() < this.#searchDue) return undefined;
    this.#searchDue = Infinity;
    return this.endpoints.toSorted(byRank);
  }

  /**
   * @param {Endpoint | undefined} home
   * @param {Endpoint[]} unusable The endpoints that could not be reached or did not answer.
   */
  endSearch(home, unusable) {
    // A failure during the search is newer than its findings.
    if (this.#searchDue !== Infinity) return;
    this.#failed = [];
    for (const endpoint of unusable) this.#markFailed(endpoint);
    this.#sort(home ?? this.current);
  }

  /** @param {Endpoint} endpoint */
  #markFailed(endpoint) {
    if (endpoint === this.#preferred) this.#preferred = undefined;
    this.#failed = [...this.#failed.filter((it) => it !== endpoint), endpoint];
    this.#searchDue = now() + randomDelay(LATER_SEARCH_MS);
  }

  /** @param {Endpoint} [first] */
  #sort(first) {
    /** @param {Endpoint} endpoint */
    const placeOf = (endpoint) => {
      if (endpoint === first) return -3;
      return endpoint === this.#preferred ? -2 : this.#failed.indexOf(endpoint);
    };
    this.endpoints = this.endpoints.toSorted((one, other) => placeOf(one) - placeOf(other) || byRank(one, other));
    this.#onChange();
  }
}
