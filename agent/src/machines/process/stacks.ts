/** Translates places in the user's bundle into the author's files and lines. */
import { SourcePlaces } from './source-places.ts'

/** The name of the user's bundle in stack traces. */
export const BUNDLE_NAME = 'deployed-bundle.mjs'
const PLACE = /deployed-bundle\.mjs:(\d+):(\d+)/g
const FRAME = /^ +at .*$/gm
/** A call in Node.js or in the agent's own code. */
const FRAME_OF_HOST = /\n +at (?!.*deployed-bundle\.mjs)(?=.*(?:node:|\.[jt]s:)).*:\d+:\d+\)?/g
const CAUSES_MAX = 5

export class Stacks {
  /** The bundle's source map, as JSON. */
  mapText = ''
  #map: SourcePlaces | null = null

  /** Rewrites the stacks in a text. */
  translate(text: string): string {
    if (!text.includes(BUNDLE_NAME)) return text
    return text.replace(FRAME_OF_HOST, '').replace(PLACE, (place, line, column) => {
      const found = this.#find(line, column)
      return found === null ? place : `${found.file}:${found.line}:${found.column}`
    })
  }

  /** The calls in the bundle that have led to an error and its causes, each after a line break. */
  framesOf(thrown: unknown, depth = 0): string {
    if (!(thrown instanceof Error) || depth > CAUSES_MAX) return ''
    const frames = String(thrown.stack).match(FRAME) ?? []
    const own = frames.filter(frame => frame.includes(BUNDLE_NAME)).map(frame => `\n${frame}`)
    const ofCause = this.framesOf(thrown.cause, depth + 1)
    const between = own.length > 0 && ofCause !== '' ? '\n  caused by an error' : ''
    return this.translate(own.join('')) + between + ofCause
  }

  /** The innermost call that is not in a library, as FILE:LINE. */
  lineOf(thrown: unknown): string | null {
    if (!(thrown instanceof Error)) return null
    for (const [, line, column] of String(thrown.stack).matchAll(PLACE)) {
      const found = this.#find(line, column)
      if (found !== null && !found.file.includes('node_modules/'))
        return `${found.file}:${found.line}`
    }
    return this.lineOf(thrown.cause)
  }

  /** Lines and columns count from 1. */
  #find(line: unknown, column: unknown) {
    this.#map ??= new SourcePlaces(this.mapText)
    return this.#map.find(Number(line), Number(column))
  }
}
