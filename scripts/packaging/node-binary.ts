/** The Node.js that runs this script. The database driver was chosen or compiled for its version. */

import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { NODE_RUNS_DRIVER_13 } from '../../agent/src/lib/os/sqlite-driver.ts'

/** Major version → last day of security fixes, from schedule.json of github.com/nodejs/Release. */
const END_OF_LIFE: Readonly<Record<number, string>> = {
  20: '2026-04-30',
  22: '2027-04-30',
  23: '2025-06-01',
  24: '2028-04-30',
  25: '2026-06-01',
  26: '2029-04-30',
}

/** The newest major version with long-term support. */
export const NODE_LTS = 26

/**
 * @param version such as "20.20.2"
 * @returns why a package should not include this Node.js, or null
 */
export function includedNodeWarning(version: string, now: Date): string | null {
  const end = END_OF_LIFE[Number.parseInt(version, 10)]
  if (end !== undefined && now.toISOString().slice(0, 10) <= end) return null
  const problem =
    end === undefined
      ? 'which this version of raft-nginx does not support'
      : `which has had no security fixes since its end of life on ${end}`
  const isNewest = version.startsWith(`${NODE_LTS}.`)
  const remedy = isNewest ? 'Update raft-nginx and Node.js' : `Build with Node.js ${NODE_LTS}`
  return `the package includes Node.js ${version}, ${problem}. ${remedy}, or use --system-node`
}

/** True for the builds of nodejs.org. Those of distributions need their own libnode, OpenSSL and more. */
export function isNodeSelfContained(): boolean {
  return !Object.entries(process.config.variables).some(
    ([name, value]) => name.startsWith('node_shared') && value === true,
  )
}

export function includeNode(target: string): void {
  mkdirSync(dirname(target), { recursive: true })
  writeFileSync(target, readFileSync(process.execPath), { mode: 0o755 })
}

/** Debian's notation for the versions of Node.js that can run the program and load its driver. */
export function nodeDependency(): string {
  const major = Number.parseInt(process.versions.node, 10)
  // Since Node.js 22.14, the package has version 13 of the driver, which needs that.
  const oldest = { 20: '20.19', 22: NODE_RUNS_DRIVER_13 ? '22.14' : '22.12' }[major] ?? major
  return `nodejs (>= ${oldest}), nodejs (<< ${major + 1})`
}

/** Where an installation of Node.js may have its licence. */
export const LICENCE_FILES: readonly string[] = [
  'LICENSE',
  'share/doc/nodejs/LICENSE',
  'share/doc/nodejs/copyright',
].map(place => join(process.execPath, '../..', place))

/** The licences of Node.js and of the libraries in it. */
export function nodeLicence(): string {
  const file = LICENCE_FILES.find(existsSync)
  if (file === undefined) {
    throw new Error(
      `Node.js cannot be included without its licence: put it at ${LICENCE_FILES[0]}, or use --system-node`,
    )
  }
  return `==== Node.js ${process.versions.node}\n\n${readFileSync(file, 'utf8')}`
}
