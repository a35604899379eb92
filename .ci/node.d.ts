// Tells tsc that Node.js has these names. Their types are only on npm, from which nothing is installed.
declare module 'node:*';
// biome-ignore lint/suspicious/noExplicitAny: No narrower type is at hand.
type Untyped = any;
declare const process: Untyped;
declare const Buffer: Untyped;
declare const setImmediate: Untyped;
