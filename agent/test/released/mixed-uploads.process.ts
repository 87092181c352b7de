// tier: long
// runs: calm, network

/** Uploads beside a voter of the last release. */
import t from 'tap'
import { useBuild } from '../../../scripts/lib/builds.ts'
import type { NodePlace } from '../../../scripts/lib/layout.ts'
import { buildOfCommit, LAST_RELEASE, RELEASES } from '../../../scripts/lib/other-builds.ts'
import { Operator } from '../machines/deployed.ts'
import {
  download,
  downloadOf,
  MIB,
  PHOTOS,
  photoOf,
  SITE_COMMAND,
  upload,
} from '../machines/photos.ts'
import { CALM, startCluster } from '../whole-cluster/harness.ts'
import { throughRelay } from '../whole-cluster/through-relay.ts'

t.setTimeout(15 * 60_000)

const released = buildOfCommit(RELEASES[LAST_RELEASE])
const cluster = await startCluster(t, { nodes: 2, peers: 'secret', compiler: 'auto' }, node => {
  if (node.id === 'node0') useBuild(node, released)
  return { ...CALM, allow_machines: true }
})
const [old, upgraded] = cluster.nodes as [NodePlace, NodePlace]
const operator = new Operator(t, cluster)
await operator.deploy('photos.js', PHOTOS)
await operator.run(...SITE_COMMAND)
const largest = photoOf(8 * MIB)

t.test('each gateway refuses an upload, and takes what it took before', async t => {
  const small = photoOf(MIB / 2)
  for (const node of [old, upgraded])
    t.equal(await download(node, (await upload(node, small)).text), downloadOf(small))
  t.equal((await upload(old, largest)).status, 413)
  t.match(await upload(upgraded, largest), { status: 413, text: /the upgrade is not finished/ })
})

t.test('so does the relay', t =>
  throughRelay(cluster, upgraded, async () => {
    for (const photo of [photoOf(MIB / 2 + 1), largest])
      t.equal((await upload(upgraded, photo)).status, 413)
  }),
)
