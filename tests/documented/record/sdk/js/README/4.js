import { Client } from '@tenure/client';

const client = new Client();
const heartbeat = client.heartbeat('node-1', { labels: { zone: 'a' }, data: '10.0.0.1:8080' });

for await (const { nodes } of client.nodes({ labelSelector: 'zone=a' }).watch()) {
  for (const node of nodes) console.log(node.name, node.condition);
  if (nodes.some((node) => node.name === 'node-1' && node.condition === 'READY')) break;
}
await heartbeat.stop(); // Others see at once that the node has left.
await client.close();
