/**
 * Tests the gateway in a real nginx with mock agents. Prints TAP. Run it with
 * `npx tsx njs/test/gateway/gateway.process.ts`: `tap run` would instrument the processes that it starts.
 */

import { spawnSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import t from 'tap'
import { attacks } from './attacks.ts'
import { bodies } from './bodies.ts'
import { forwarding } from './forwarding.ts'
import { inherited } from './inherited.ts'
import { keys } from './keys.ts'
import { paths } from './paths.ts'
import { reloads } from './reload.ts'
import { rendering } from './rendering.ts'
import { repeats } from './repeats.ts'
import { writes } from './writes.ts'

const root = fileURLToPath(new URL('../../..', import.meta.url))
const built = spawnSync('npx', ['tsx', 'scripts/build-njs.ts'], { cwd: root, encoding: 'utf8' })
if (built.status !== 0) throw new Error(`build of the njs bundle failed: ${built.stderr}`)

t.setTimeout(300_000)
keys(t)
writes(t)
bodies(t)
paths(t)
attacks(t)
forwarding(t)
repeats(t)
inherited(t)
reloads(t)
rendering(t)
