/** Removes a state machine that has left read-only directories below the given data directory. Prints the mode of a directory behind a link. */
import fs from 'node:fs'
import { until } from '../../../scripts/lib/until.ts'
import { SystemClock } from '../../src/lib/os/clock.ts'
import { Directories } from '../../src/machines/agent/processes/directories.ts'

const raftDir = process.argv[2]
const directories = new Directories(
  { clock: new SystemClock(), config: { raftDir } },
  { resets: 0 },
)
const tmp = `${await directories.makeHome('shop')}/tmp`
fs.mkdirSync(`${tmp}/a/b`, { recursive: true })
fs.writeFileSync(`${tmp}/a/b/file`, '')
fs.mkdirSync(`${raftDir}/other`, 0o500)
fs.symlinkSync(`${raftDir}/other`, `${tmp}/a/link`)
for (const path of ['a/b', 'a', '.']) fs.chmodSync(`${tmp}/${path}`, 0o500)
directories.keep([], [])
await until('all is deleted', () => fs.readdirSync(`${raftDir}/modules`).length === 0)
process.stdout.write((fs.statSync(`${raftDir}/other`).mode & 0o777).toString(8))
