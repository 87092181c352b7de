import type { ComponentChildren, JSX } from 'preact'
import { useMemo } from 'preact/hooks'
import { formatBytes } from '../lib/format.ts'
import { Listing } from '../parts/basics.tsx'
import { hexDump, indentJson, type Value } from './values.ts'

const DUMP_BYTES_MAX = 4096
/** More elements than these would make the page slow. */
const TOKENS_MAX = 5_000

export function ValueView({ value }: { readonly value: Value }): JSX.Element {
  return <Listing>{useMemo(() => layOut(value), [value])}</Listing>
}

function layOut({ kind, bytes, text }: Value): ComponentChildren {
  if (bytes.length === 0) return <span class="muted">The value is empty.</span>
  if (kind === 'text') return text
  if (kind === 'binary') {
    const dump = hexDump(bytes.subarray(0, DUMP_BYTES_MAX), innerWidth < 1100 ? 8 : 16)
    const rest = bytes.length - DUMP_BYTES_MAX
    return rest > 0 ? `${dump}\n… and ${formatBytes(rest)} more in the download` : dump
  }
  const spans: JSX.Element[] = []
  for (const token of indentJson(text)) {
    if (spans.length === TOKENS_MAX) return [spans, '\n… Edit and Download have the rest']
    spans.push(<span class={`json-${token.kind}`}>{token.text}</span>)
  }
  return spans
}
