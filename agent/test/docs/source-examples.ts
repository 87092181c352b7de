/** Reads the `@example`s of the source code, so that tests can compile and run them. */

import { read } from './source-figures.ts'

/**
 * The examples in the comments above all declarations that begin like this.
 * @param file relative to `agent/src`
 * @param declaration a regular expression
 */
export function examplesIn(file: string, declaration: string): string[] {
  const source = read(`../../src/${file}`)
  const comments = new RegExp(`\\* @example\\n((?: *\\*(?!/).*\\n)+) *\\*/\\n *${declaration}`, 'g')
  return [...source.matchAll(comments)].map(([, lines = '']) => lines.replace(/^ *\* ?/gm, ''))
}

/** Those of `raft-nginx/client` that need only `store`, a client of a cluster with keys. */
export const CLIENT_EXAMPLES = [
  ['errors.ts', 'export class ClientError'],
  ['keys.ts', 'export type Operation'],
  ['lock.ts', 'export interface Lock '],
  ['watch.ts', 'export interface WatchEvent'],
].flatMap(([file, declaration = '']) => examplesIn(`sdk/client/${file}`, declaration))
