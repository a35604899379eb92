// The connection to `tenure guard`, which ends the requests of this process once the process has died. Nothing waits
// for the guard, and its failures are only logged.
import { randomUUID } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import { Socket } from 'node:net';
import { clearTimeout, setTimeout } from 'node:timers';
import { quoted, warn } from './warnings.js';

const MAX_OPEN = 10_000;
const MAX_LINE_BYTES = 4096;
/** The bound of the unwritten lines. It is enough to add and drop every open request. */
const MAX_UNWRITTEN = 4 * MAX_OPEN;
/** The lines of one write. Node.js reports progress only at the end of a write, so it must be short. */
const LINES_PER_WRITE = 64;
/** Some versions of Node.js cut a longer path off, and so connect to another socket. */
const MAX_PATH_BYTES = process.platform === 'linux' ? 107 : 103;
const STALL_TIMEOUT_MS = 100;
const RECONNECT_DELAY_MS = 1000;
const CONSEQUENCE = 'leases of this process expire as usual after a crash';

/** The internal option of a client that ignores TENURE_GUARD. */
export const WITHOUT_GUARD = Symbol('withoutGuard');

/** @type {Map<string, Guard>} */
const guards = new Map();
/** @type {string | undefined} */
let processId;

/** A request that the guard knows of. */
export class Registration {
  #drop;
  #durationMs;
  #isOpen = true;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #expiry;

  /**
   * @param {() => void} drop
   * @param {number} durationMs
   */
  constructor(drop, durationMs) {
    this.#drop = drop;
    this.#durationMs = durationMs;
  }

  /** Unregisters the request, because it has ended or must outlive the process. */
  drop() {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    clearTimeout(this.#expiry);
    this.#drop();
  }

  /** Unregisters a request that is no longer renewed, once it must have expired. */
  dropAtExpiry() {
    if (this.#isOpen) this.#expiry ??= setTimeout(() => this.drop(), Math.min(this.#durationMs, 2 ** 31 - 1)).unref();
  }
}

export class Guard {
  /** True if the newest status on the present connection says so. */
  isGuarded = false;
  #path;
  /** @type {Map<string, string>} The `add` line of each open request. */
  #open = new Map();
  /** @type {Socket | undefined} */
  #socket;
  /** @type {string[]} */
  #unwritten = [];
  #unparsed = '';
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #stall;
  #isRetryDue = false;
  #hasWarned = false;
  #hasWarnedOfLimit = false;

  /** @param {string} path */
  constructor(path) {
    this.#path = path;
  }

  /**
   * Returns the connection that all clients share, or nothing without a path. It opens nothing.
   * @param {string | undefined} path
   */
  static at(path) {
    if (path && !guards.has(path)) guards.set(path, new Guard(path));
    return guards.get(path ?? '');
  }

  /**
   * Registers a request that is about to be sent. Returns nothing if there is no room for it.
   * @param {string} id
   * @param {number} durationMs
   * @param {{ namespace: string, name: string, holder: string, kind: string }} fields
   */
  add(id, durationMs, fields) {
    const line = lineOf({ add: id, ...fields });
    // The cluster rejects names of this length.
    if (Buffer.byteLength(line) > MAX_LINE_BYTES) return undefined;
    if (this.#open.size >= MAX_OPEN) {
      const problem = `has ${MAX_OPEN} open requests, which is the limit`;
      if (!this.#hasWarnedOfLimit) warn(`the guard at ${quoted(this.#path)} ${problem}, so further ${CONSEQUENCE}`);
      this.#hasWarnedOfLimit = true;
      return undefined;
    }
    this.#open.set(id, line);
    if (this.#socket || this.#isRetryDue) this.#send(line);
    else this.#connect();
    return new Registration(() => this.#open.delete(id) && this.#send(lineOf({ drop: id })), durationMs);
  }

  #connect() {
    this.#isRetryDue = false;
    if (this.#open.size === 0) return;
    try {
      if (process.platform === 'win32') throw new Error('this system has no Unix sockets');
      if (Buffer.byteLength(this.#path) > MAX_PATH_BYTES) throw new Error('the path is too long for a socket');
      const { dev, ino } = statSync(this.#path, { bigint: true });
      // Without allowHalfOpen, Node.js would call shutdown(2), which also affects other holders of the socket.
      const socket = new Socket({ allowHalfOpen: true });
      this.#socket = socket;
      const fail = (/** @type {string} */ reason) => socket === this.#socket && this.#disconnect(reason);
      socket.on('error', (/** @type {Error} */ error) => fail(error.message));
      socket.on('end', () => fail('it has closed the connection'));
      socket.setEncoding('latin1');
      socket.on('data', (/** @type {string} */ bytes) => socket === this.#socket && this.#read(bytes));
      socket.connect({ path: this.#path }).unref();
      processId ??= randomUUID();
      const hello = lineOf({ v: 1, process: processId, pid: process.pid, boot: bootId(), socket: `${dev}:${ino}` });
      this.#unwritten = [hello, ...this.#open.values()];
      this.#flush();
    } catch (error) {
      this.#disconnect(Object(error).message);
    }
  }

  /** @param {string} line */
  #send(line) {
    if (!this.#socket) return;
    if (this.#unwritten.push(line) > MAX_UNWRITTEN) this.#disconnect('it reads too slowly');
    else this.#flush();
  }

  #flush() {
    const socket = this.#socket;
    if (!socket) return;
    const noteProgress = (/** @type {unknown} */ error) => {
      if (error || socket !== this.#socket) return;
      clearTimeout(this.#stall);
      this.#stall = undefined;
      this.#flush();
    };
    while (this.#unwritten.length > 0 && socket.writableLength === 0 && socket.writable) {
      socket.write(this.#unwritten.splice(0, LINES_PER_WRITE).join(''), noteProgress);
    }
    if (socket.writableLength === 0 || this.#stall) return;
    // A pending write keeps the process alive despite `unref`. The immediate lets a blocked event loop try it first.
    const check = () => stall === this.#stall && this.#disconnect('it has stopped reading');
    const stall = setTimeout(() => setImmediate(check), STALL_TIMEOUT_MS).unref();
    this.#stall = stall;
  }

  /** @param {string} bytes Has one character for each byte. */
  #read(bytes) {
    const lines = (this.#unparsed + bytes).split('\n');
    // One byte more than the limit marks a line as too long.
    this.#unparsed = (lines.pop() ?? '').slice(0, MAX_LINE_BYTES + 1);
    for (const { guarded, reason } of lines.map(statusOf)) {
      if (typeof guarded !== 'boolean') continue;
      this.isGuarded = guarded;
      if (guarded) this.#hasWarned = false;
      else this.#warn('rejects this process', typeof reason === 'string' ? reason : '');
    }
  }

  /** @param {string} reason */
  #disconnect(reason) {
    this.#socket?.destroy();
    clearTimeout(this.#stall);
    this.#socket = this.#stall = undefined;
    [this.isGuarded, this.#unwritten, this.#unparsed, this.#isRetryDue] = [false, [], '', true];
    setTimeout(() => this.#connect(), RECONNECT_DELAY_MS).unref();
    this.#warn('is not available', reason);
  }

  /**
   * @param {string} problem
   * @param {string} reason
   */
  #warn(problem, reason) {
    if (!this.#hasWarned) warn(`the guard at ${quoted(this.#path)} ${problem} (${quoted(reason)}), so ${CONSEQUENCE}`);
    this.#hasWarned = true;
  }
}

/** @param {object} fields */
const lineOf = (fields) => `${JSON.stringify(fields)}\n`;

/**
 * @param {string} line
 * @returns {{ guarded?: unknown, reason?: unknown }}
 */
function statusOf(line) {
  try {
    return line.length > MAX_LINE_BYTES ? {} : Object(JSON.parse(Buffer.from(line, 'latin1').toString()));
  } catch {
    return {};
  }
}

function bootId() {
  try {
    return readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
  } catch {
    return '';
  }
}
