/** The program behind the archive's `install`. It makes the same copy as scripts/install, but of the unpacked archive. */

import { existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { filesBelow } from '../../../agent/src/host/file-steps.ts'
import { type Host, openHost } from '../../../agent/src/host/host.ts'
import { fingerprint } from '../../../agent/src/host/program.ts'
import { refreshHost } from '../../../agent/src/host/set-up.ts'
import { type Outcome, outcomeOf, performAll, summaryOf } from '../../../agent/src/host/steps.ts'
import { PACKAGE_ROOT } from '../../../agent/src/lib/os/package-files.ts'
import { parseLine, runProgram, UsageError } from '../../lib/command-line.ts'
import { checkNotPackaged, copySteps, forgetOldCopy, uninstall } from '../../lib/installed-copy.ts'

const USAGE = `Copies raft-nginx to /usr/share/raft-nginx, and links the command /usr/bin/raft-nginx. Needs root.

usage: install [options]

  --uninstall   stop the node, take it out of nginx, and delete the program; configuration, data and user stay
  --purge       with --uninstall: also delete configuration, data and user
  --dry-run     only print what would be done
  --json        print only the result, as JSON

On a new host nothing runs until "raft-nginx init" or "raft-nginx join". A node is restarted with the new program. If nginx
rejects its new configuration or the agent exits, the previous program comes back.

Exit status: 0 success, 1 failure, 2 bad usage.`

const FOLDERS = ['agent', 'bin', 'build', 'nginx', 'node_modules']
const FILES = ['install', 'package.json', 'LICENSE', 'CHANGELOG.md']

process.exitCode = await runProgram('install', async () => {
  const { values: line } = parseLine({
    options: {
      uninstall: { type: 'boolean', default: false },
      purge: { type: 'boolean', default: false },
      'dry-run': { type: 'boolean', default: false },
      json: { type: 'boolean', default: false },
      help: { type: 'boolean', short: 'h' },
    },
  })
  if (line.help) {
    console.log(USAGE)
    return 0
  }
  if (line.purge && !line.uninstall)
    throw new UsageError('--purge can only be used with --uninstall')
  const host = openHost({ dryRun: line['dry-run'], say: line.json ? () => {} : console.log })
  checkNotPackaged(host)
  const outcome = await (line.uninstall ? uninstall(host, line) : install(host))
  console.log(line.json ? JSON.stringify(outcome) : summaryOf(outcome, host.dryRun))
  return 0
})

async function install(host: Host): Promise<Outcome> {
  const { share, config } = host.places
  const steps = copySteps(host.places, { stamp: fingerprint(FOLDERS, FILES), copyTo })
  const program = { node: join(share, 'bin/node'), root: share }
  const isNode = host.installed !== null && existsSync(config)
  const outcome = isNode
    ? await refreshHost(host, { copy: { program, steps } })
    : outcomeOf(await performAll(steps, host), ['next, run "raft-nginx init" or "raft-nginx join"'])
  forgetOldCopy(host)
  return outcome
}

/** The copies belong to root and everybody can read them, whoever has unpacked the archive and with whichever umask. */
function copyTo(target: string): void {
  const files = [
    ...FILES.map(name => join(PACKAGE_ROOT, name)),
    ...FOLDERS.flatMap(name => filesBelow(join(PACKAGE_ROOT, name))),
  ]
  for (const file of files) {
    const copy = join(target, relative(PACKAGE_ROOT, file))
    mkdirSync(dirname(copy), { recursive: true })
    writeFileSync(copy, readFileSync(file), { mode: statSync(file).mode & 0o100 ? 0o755 : 0o644 })
  }
}
