// Says in plain words why a connection has failed, and whether a setting is to blame.

/** The first bytes of a TLS alert. */
const TLS_ALERT = [0x15, 0x03];
/** The type of the frame with which an HTTP/2 server begins. It follows three bytes of length. */
const HTTP2_SETTINGS = 4;
export const PORT_ADVICE = 'use the port of the HTTP API, which is 7403 by default';

/** @type {[RegExp, string][]} The codes of Node.js that mean a wrong setting. The server has then taken no request. */
const WRONG_SETTINGS = [
  [/WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG/, 'this port does not use TLS: start the URL with http://'],
  [/NO_APPLICATION_PROTOCOL/, `this port speaks another protocol: ${PORT_ADVICE}`],
  [/ALERT_CERTIFICATE_REQUIRED/, `this port needs a certificate: set certFile and keyFile, or ${PORT_ADVICE}`],
  [/ALERT_CERTIFICATE_EXPIRED/, 'the server says that the certificate of this client has expired: renew certFile'],
  [
    /ALERT_(\w*CERTIFICATE|UNKNOWN_CA|DECRYPT_ERROR|ACCESS_DENIED)/,
    `the server does not accept the certificate of this client: check certFile, and ${PORT_ADVICE}`,
  ],
  [/CERT_ALTNAME_INVALID/, "the server's certificate is for another host: use one of its names in the URL"],
  [/^CERT_(HAS_EXPIRED|NOT_YET_VALID)/, "the server's certificate is not valid now, if this machine's clock is right"],
  [
    /^UNABLE_TO_(GET_ISSUER|VERIFY)|SELF_SIGNED|^CERT_|^INVALID_(CA|PURPOSE)/,
    "the server's certificate is not signed by a known CA: set caFile or TENURE_CA to the cluster's CA",
  ],
];

/**
 * @typedef {object} Failure An error of Node.js.
 * @property {string} message
 * @property {string} [code]
 * @property {string} [reason] The short text of OpenSSL.
 * @property {Uint8Array} [rawPacket] The bytes that are no HTTP.
 * @property {Failure[]} [errors] The failure of each address of a name.
 */

/**
 * Returns the wrong setting that a failure shows, with what to do, or nothing if waiting may cure it.
 * @param {Failure} failure
 * @returns {string | undefined}
 */
export function wrongSetting({ message, code = '', reason, rawPacket }) {
  if (code === 'HPE_INVALID_CONSTANT' && rawPacket) {
    if (TLS_ALERT.every((byte, at) => rawPacket[at] === byte)) {
      return 'this port needs TLS: start the URL with https://, and set caFile or TENURE_CA';
    }
    if (rawPacket[0] === 0 && rawPacket[3] === HTTP2_SETTINGS) return `this port speaks gRPC: ${PORT_ADVICE}`;
  }
  // An error of OpenSSL during a write has its reason only in the text.
  const key = code === 'EPROTO' ? message.toUpperCase().replaceAll(' ', '_') : code;
  const advice = WRONG_SETTINGS.find(([codes]) => codes.test(key))?.[1];
  return advice && code !== 'EPROTO' ? `${advice} (${reason ?? message})` : advice;
}

/**
 * Tells whether a server has refused the certificate of this client. That is worth waiting: it may soon be renewed.
 * @param {Failure} failure
 * @returns {boolean}
 */
export function isAboutOwnCertificate({ message, code }) {
  return /ALERT[_ ](?!NO.APPLICATION)/i.test(`${code} ${message}`);
}

/**
 * Returns the text of any other failure.
 * @param {Failure} failure
 * @returns {string}
 */
export function describe({ message, code = '', errors }) {
  if (errors) return errors.map(describe).join(', ');
  if (code === 'ECONNREFUSED') return `the connection was refused, so nothing listens at this port (${message})`;
  if (message === 'socket hang up') return `the connection closed without a response; if it persists, ${PORT_ADVICE}`;
  if (code.startsWith('HPE_')) return `the response is not HTTP: ${PORT_ADVICE} (${message})`;
  return message || code;
}
