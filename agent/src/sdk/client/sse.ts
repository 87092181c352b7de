/** A Server-Sent Event (WHATWG HTML, section 9.2). */
export interface SseEvent {
  readonly event: string
  /** empty if the event has none */
  readonly id: string
  readonly data: string
}

/** Parses a stream of Server-Sent Events that arrives in pieces. */
export class SseParser {
  #incompleteLine = ''
  #event = ''
  #id = ''
  #data: string[] = []

  /** Adds text. @returns the events that are complete now */
  push(text: string): readonly SseEvent[] {
    const lines = (this.#incompleteLine + text).split(/\r\n|\n|\r(?!$)/)
    this.#incompleteLine = lines.pop() ?? ''
    return lines.flatMap(line => this.#addLine(line))
  }

  #addLine(line: string): readonly SseEvent[] {
    if (line === '') return this.#endEvent()
    const colon = line.indexOf(':')
    const field = colon === -1 ? line : line.slice(0, colon)
    const value = colon === -1 ? '' : line.slice(colon + 1).replace(/^ /, '')
    if (field === 'event') this.#event = value
    if (field === 'id') this.#id = value
    if (field === 'data') this.#data.push(value)
    return []
  }

  #endEvent(): readonly SseEvent[] {
    const event = { event: this.#event || 'message', id: this.#id, data: this.#data.join('\n') }
    const isEmpty = this.#data.length === 0 && this.#event === ''
    this.#event = ''
    this.#data = []
    return isEmpty ? [] : [event]
  }
}
