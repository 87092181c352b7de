/** Passes the stderr of a state machine's process on to the agent's, and keeps its end, which says why a start has failed. */
import type { Readable } from 'node:stream'

const KEPT_BYTES = 16 * 1024
const LINES_MAX = 8
const LINE_CHARS_MAX = 200
/** After each part of this size, the agent reads nothing for `PAUSE_MS`. So a flood slows down the machine, and not the agent. */
const BURST_BYTES = 64 * 1024
const PAUSE_MS = 10
/** Matches blank lines, and the frames of JavaScript and of native code, which would push the error itself out. */
const NOISE = /^\s*(?:$|at |\d+: 0x)/

export class ErrorOutput {
  #kept = Buffer.alloc(0)

  follow(stderr: Readable): void {
    // The agent must outlive the reader of its own stderr.
    if (process.stderr.listenerCount('error') === 0) process.stderr.on('error', () => {})
    let burstBytes = 0
    stderr.on('error', () => {})
    stderr.on('data', (chunk: Buffer) => {
      this.#kept = Buffer.concat([this.#kept, chunk]).subarray(-KEPT_BYTES)
      process.stderr.write(chunk)
      burstBytes += chunk.length
      if (burstBytes < BURST_BYTES) return
      burstBytes = 0
      stderr.pause()
      setTimeout(() => stderr.resume(), PAUSE_MS)
    })
  }

  lastLines(): string[] {
    const lines = this.#kept.toString().split('\n')
    const telling = lines.filter(line => !NOISE.test(line))
    return telling.slice(-LINES_MAX).map(line => line.slice(0, LINE_CHARS_MAX))
  }
}
