/** The Node.js that runs this script. The database driver was compiled for its major version. */

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

/** True for the builds of nodejs.org. Those of distributions need their own libnode, OpenSSL and more. */
export function isNodeSelfContained(): boolean {
  return !Object.entries(process.config.variables).some(
    ([name, value]) => name.startsWith('node_shared') && value === true,
  )
}

/** Debian's notation for the versions of Node.js that can run the program and load its driver. */
export function nodeDependency(): string {
  const major = Number.parseInt(process.versions.node, 10)
  const oldest = { 20: '20.19', 22: '22.12' }[major] ?? major
  return `nodejs (>= ${oldest}), nodejs (<< ${major + 1})`
}

/** The licences of Node.js and of the libraries in it. */
export function nodeLicence(): string {
  const places = ['LICENSE', 'share/doc/nodejs/LICENSE', 'share/doc/nodejs/copyright']
  const files = places.map(place => join(process.execPath, '../..', place))
  const file = files.find(existsSync)
  if (file === undefined) {
    throw new Error(
      `Node.js cannot be included without its licence: put it at ${files[0]}, or use --system-node`,
    )
  }
  return `==== Node.js ${process.versions.node}\n\n${readFileSync(file, 'utf8')}`
}
