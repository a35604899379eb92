import { readFileSync } from 'node:fs';
import { createSecureContext } from 'node:tls';
import { misuse } from './errors.js';

const DEV_URLS = 'http://127.0.0.1:7403,http://127.0.0.1:7413,http://127.0.0.1:7423';

/** Checks the options of a client, and completes them from the environment. */
export function configure({
  urls = [],
  timeoutMs = 10_000,
  caFile = process.env.TENURE_CA,
  certFile = process.env.TENURE_CERT,
  keyFile = process.env.TENURE_KEY,
  tokenFile = process.env.TENURE_TOKEN_FILE,
  bearerToken,
}) {
  if (!(timeoutMs > 0)) throw misuse('timeoutMs must be positive');
  if (!certFile !== !keyFile) throw misuse('certFile and keyFile must be given together');
  urls = (String(urls) || process.env.TENURE_URLS || DEV_URLS).split(',').map((url) => url.trim().replace(/\/$/, ''));
  for (const url of urls) {
    if (!/^https?:\/\//.test(url) || !URL.canParse(url)) {
      throw misuse(`the URL "${url}" must have the form http://host:port or https://host:port`);
    }
    if ((caFile || certFile || tokenFile || bearerToken) && !url.startsWith('https:')) {
      throw misuse(`tokens and certificates need TLS: begin the URL "${url}" with https://`);
    }
  }
  // The clients of a replica that dies spread over the others.
  for (let at = urls.length - 1; at > 1; at--) {
    const other = 1 + Math.floor(Math.random() * at);
    [urls[at], urls[other]] = [urls[other], urls[at]];
  }
  const read = (file) => (file ? readFileSync(file, 'utf8') : undefined);
  const token = () => (bearerToken || read(tokenFile))?.trim();
  try {
    token();
    const files = { ca: read(caFile), cert: read(certFile), key: read(keyFile) };
    return { urls, timeoutMs, token, secureContext: caFile || certFile ? createSecureContext(files) : undefined };
  } catch (error) {
    throw misuse(`caFile, certFile, keyFile or tokenFile cannot be used: ${error.message}`, error);
  }
}
