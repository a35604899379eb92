import { Certificates, tokenSource } from './credentials.js';
import { misuse } from './errors.js';
import { TokenFunction } from './token-function.js';
import { warn } from './warnings.js';

const DEV_URLS = 'http://127.0.0.1:7403,http://127.0.0.1:7413,http://127.0.0.1:7423';

/** Checks the options of a client, and completes them from the environment. */
export function configure({
  urls = [],
  timeoutMs = 10_000,
  caPem,
  certPem,
  keyPem,
  caFile = caPem ? undefined : process.env.TENURE_CA,
  certFile = certPem ? undefined : process.env.TENURE_CERT,
  keyFile = certPem || keyPem ? undefined : process.env.TENURE_KEY,
  tokenFile = process.env.TENURE_TOKEN_FILE,
  bearerToken,
  discovery,
  standbyConnection = true,
}) {
  if (!(timeoutMs > 0)) throw misuse('timeoutMs must be positive');
  const hasCert = certFile || certPem;
  if (keyFile && !hasCert) throw misuse('keyFile needs certFile, which names its certificate');
  if (keyPem && !hasCert) throw misuse('keyPem needs certPem, which is its certificate');
  const hasTls = caFile || caPem || hasCert;
  urls = checkedUrls(String(urls) || urlsOfEnvironment(), hasTls || tokenFile || bearerToken);
  try {
    const certificates = hasTls ? new Certificates({ caFile, certFile, keyFile, caPem, certPem, keyPem }) : undefined;
    const tokenFunction = typeof bearerToken === 'function' ? new TokenFunction(bearerToken) : undefined;
    const token = tokenFunction ? (waitMs) => tokenFunction.get(waitMs) : tokenSource(bearerToken, tokenFile);
    return { urls, timeoutMs, token, tokenFunction, certificates, discovery, standbyConnection };
  } catch (error) {
    throw misuse(error.message, error);
  }
}

function urlsOfEnvironment() {
  const { TENURE_URLS, TENURE_ENDPOINTS } = process.env;
  if (!TENURE_URLS && TENURE_ENDPOINTS) {
    const advice = 'set it to the URLs of their HTTP API, such as http://host:7403';
    warn(`TENURE_ENDPOINTS names replicas, but this SDK reads TENURE_URLS: ${advice}. It now uses ${DEV_URLS}`);
  }
  return TENURE_URLS || DEV_URLS;
}

function checkedUrls(list, needsTls) {
  const urls = list.split(',').map((url) => url.trim().replace(/\/$/, '')).filter(Boolean);
  if (urls.length === 0) throw misuse('urls or TENURE_URLS must name a replica, such as http://host:7403');
  for (const [at, url] of urls.entries()) {
    // A password may have commas, so that any item of such a list may be a part of it.
    const shown = /[@?#]|:[^\d/:\]]/.test(list.replaceAll(/\[[\da-f:.]*\]/gi, '')) ? `number ${at + 1}` : `"${url}"`;
    if (!/^https?:\/\//.test(url) || !URL.canParse(url)) {
      const escapes = list.includes('@') ? ', and special characters in a password must be percent-encoded' : '';
      throw misuse(`the URL ${shown} must have the form http://host:port or https://host:port${escapes}`);
    }
    const { username, password, pathname, search, hash } = new URL(url);
    if ((pathname + search + hash).includes('@') || !canDecode(username + password)) {
      throw misuse(`special characters in the password of the URL ${shown} must be percent-encoded`);
    }
    if (needsTls && !url.startsWith('https:')) {
      throw misuse(`tokens and certificates need TLS: begin the URL ${shown} with https://`);
    }
  }
  return urls;
}

function canDecode(text) {
  try {
    decodeURIComponent(text);
    return true;
  } catch {
    return false;
  }
}
