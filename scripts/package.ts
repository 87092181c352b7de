/** Builds the Debian package, the archive or the client's package: see `USAGE`. */

import { existsSync, statSync } from 'node:fs'
import { resolve } from 'node:path'
import { INTERRUPT_EXTENSION, VERSION } from '../agent/src/lib/os/package-files.ts'
import { parseLine, runProgram, UsageError } from './lib/command-line.ts'
import { buildArchive } from './packaging/archive.ts'
import { buildClientPackage } from './packaging/client-package.ts'
import { buildDebianPackage } from './packaging/debian-package.ts'
import { includedNodeWarning, isNodeSelfContained } from './packaging/node-binary.ts'
import { copyProgram } from './packaging/program-files.ts'

const USAGE = `Builds the Debian package for this host's processor, and prints its path. Needs no root.

usage: scripts/package [options]

  --out DIR          where to put it (default: the current directory)
  --system-node      a small package that depends on the package nodejs, in this host's major version.
                     Otherwise this host's Node.js is included, unless it consists of shared libraries, as Debian's does
  --as-version V     the version to give it (default: that of package.json)
  --uncompressed     quick to build and to install, but four times as large
  --archive          in its place a tar archive with Node.js and an installer, for Linux hosts without apt
  --client           in its place the npm package raft-nginx-client, which has no dependencies
  --tree DIR         no package: copy only the program to the new directory DIR, as for a container image

Exit status: 0 built, 1 failed, 2 bad usage.`

process.exitCode = await runProgram('package', () => {
  const { values } = parseLine({
    options: {
      out: { type: 'string', default: '.' },
      'system-node': { type: 'boolean', default: false },
      'as-version': { type: 'string', default: VERSION },
      uncompressed: { type: 'boolean', default: false },
      archive: { type: 'boolean', default: false },
      client: { type: 'boolean', default: false },
      tree: { type: 'string' },
      help: { type: 'boolean', short: 'h' },
    },
  })
  if (values.help) {
    console.log(USAGE)
    return 0
  }
  const version = values['as-version']
  if (!/^\d+\.\d+\.\d+(?:[+~][0-9A-Za-z.]+)?$/.test(version)) {
    throw new UsageError(`the version must look like 1.2.3 or 1.2.3+local1, not "${version}"`)
  }
  if (values.archive && (values['system-node'] || values.client || values.tree !== undefined))
    throw new UsageError('--archive cannot be used with --system-node, --client or --tree')
  process.umask(0o022)
  if (values.client) {
    console.log(buildClientPackage(resolve(values.out), version))
    return 0
  }
  if (!existsSync(INTERRUPT_EXTENSION))
    console.error(
      'package: warning: this build lacks the extension that ends slow SQL of state machines: install a C compiler, and run "npm run bundle"',
    )
  if (values.tree !== undefined) {
    if (existsSync(values.tree)) throw new Error(`${values.tree} exists already`)
    copyProgram(resolve(values.tree), version)
    return 0
  }
  const options = {
    directory: resolve(values.out),
    version,
    includesNode: !values['system-node'] && isNodeSelfContained(),
    isCompressed: !values.uncompressed,
  }
  report(values.archive ? buildArchive(options) : buildDebianPackage(options), options.includesNode)
  return 0
})

function report({ file, depends }: { file: string; depends: string }, includesNode: boolean): void {
  const node = includesNode ? `with Node.js ${process.versions.node}` : 'without Node.js'
  console.error(`package: ${(statSync(file).size / 1e6).toFixed(1)} MB, ${node}; needs ${depends}`)
  const warning = includesNode ? includedNodeWarning(process.versions.node, new Date()) : null
  if (warning !== null) console.error(`package: warning: ${warning}`)
  console.log(file)
}
