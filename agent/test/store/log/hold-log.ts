/** `hold-log.ts <directory>`: keeps a log open until the process is killed. */
import { SegmentLogStore } from '../../../src/store/log/segment-log-store.ts'
import { batchOf, entriesBetween, IDENTITY } from './log-model.ts'

const [, , directory = ''] = process.argv
const store = new SegmentLogStore({ directory })
await store.open(IDENTITY)
await store.persist(batchOf({ entries: entriesBetween({ first: 1, last: 3 }, 1) }))
process.stdout.write('open\n')
setInterval(() => store, 60_000)
