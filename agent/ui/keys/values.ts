/** Tells JSON, text and binary values apart, and lays them out. */
import { contentOf, exactText } from '../../src/sdk/client/encoding.ts'

export type Bytes = Uint8Array<ArrayBuffer>

export interface Value {
  readonly kind: 'JSON' | 'text' | 'binary'
  readonly bytes: Bytes
  /** empty if the value is binary */
  readonly text: string
}

const CONTROL = /[^\P{Cc}\t\n\r]/u

export function decodeValue(base64: string): Value {
  return classify(contentOf(base64, 0).bytes as Bytes)
}

export function classify(bytes: Bytes): Value {
  const text = exactText(bytes)
  if (text === null || CONTROL.test(text)) return { kind: 'binary', bytes, text: '' }
  return { kind: /^\s*[[{]/.test(text) && jsonFault(text) === null ? 'JSON' : 'text', bytes, text }
}

export function jsonFault(text: string): string | null {
  try {
    JSON.parse(text)
    return null
  } catch (error) {
    return (error as SyntaxError).message
  }
}

/** A text area turns every line end into LF. Null: they are mixed, so they could not be put back. */
export function lineEndOf(text: string): '\n' | '\r\n' | null {
  if (!text.includes('\r')) return '\n'
  return /[\r\n]/.test(text.replaceAll('\r\n', '')) ? null : '\r\n'
}

export function preview({ kind, text, bytes }: Value): string {
  if (kind === 'binary') return hexOf(bytes.subarray(0, 16)) + (bytes.length > 16 ? ' …' : '')
  return text.length > 80 ? `${text.slice(0, 80)}…` : text
}

function hexOf(bytes: Bytes): string {
  return Array.from(bytes, byte => byte.toString(16).padStart(2, '0')).join(' ')
}

/** Offset, bytes, and those of them that are ASCII. */
export function hexDump(bytes: Bytes, perLine: number): string {
  const lines: string[] = []
  for (let at = 0; at < bytes.length; at += perLine) {
    const line = bytes.subarray(at, at + perLine)
    const ascii = String.fromCharCode(...line).replace(/[^ -~]/g, '.')
    lines.push(`${at.toString(16).padStart(4, '0')}  ${hexOf(line).padEnd(3 * perLine)} ${ascii}`)
  }
  return lines.join('\n')
}

export interface Token {
  readonly kind: 'name' | 'string' | 'literal' | 'mark'
  readonly text: string
}

const JSON_TOKEN = /("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|([-+.\w]+)|\[\]|\{\}|\S/g
const INDENT_MAX = 20

/** Indents valid JSON token by token: `JSON.parse` would round large numbers and reorder names. */
export function* indentJson(json: string): Generator<Token> {
  let depth = 0
  const newLine = (step: number): string => {
    depth += step
    return `\n${'  '.repeat(Math.min(depth, INDENT_MAX))}`
  }
  for (const [text, string, colon, literal] of json.matchAll(JSON_TOKEN)) {
    if (colon !== undefined) yield { kind: 'name', text: `${string}: ` }
    else if (string !== undefined) yield { kind: 'string', text }
    else if (literal !== undefined) yield { kind: 'literal', text }
    else if (/^[[{]$/.test(text)) yield { kind: 'mark', text: text + newLine(1) }
    else if (/^[\]}]$/.test(text)) yield { kind: 'mark', text: newLine(-1) + text }
    else yield { kind: 'mark', text: text === ',' ? text + newLine(0) : text }
  }
}
