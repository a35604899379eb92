import { createHash } from 'node:crypto';

const PREFIX = 'x--';
const MAX_NAME_BYTES = 253;
const VALID_NAME = /^[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$/;

export function safeName(input) {
  const bytes = Buffer.from(input);
  if (bytes.length > 0 && bytes.length <= MAX_NAME_BYTES) {
    const text = bytes.toString('latin1');
    if (VALID_NAME.test(text) && !text.startsWith(PREFIX)) return text;
    const name = PREFIX + text.replace(/[^a-z0-9]/g, (byte) => `-${byte.charCodeAt(0).toString(16).padStart(2, '0')}`);
    if (name.length <= MAX_NAME_BYTES) return name;
  }
  return `${PREFIX}sha256.${createHash('sha256').update(bytes).digest('hex')}`;
}
