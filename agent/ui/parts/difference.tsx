/** Lines that begin with +, - or ~, in their colours. So do those of a patch that is indented below such a line. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { formatNumber } from '../lib/format.ts'
import { Button, Listing } from './basics.tsx'

const CLASSES: Readonly<Record<string, string>> = {
  '+': 'good',
  '-': 'bad',
  '~': 'warn',
  '@': 'muted',
}
/** More at once would make the browser slow. */
const STEP = 1_000

export function DifferenceLines({ lines }: { readonly lines: readonly string[] }): JSX.Element {
  const [count, setCount] = useState(STEP)
  return (
    <div class="diff">
      <Listing>
        {lines.slice(0, count).map(line => (
          <span class={CLASSES[line.replace(/^ {4}/, '').charAt(0)]}>{line}</span>
        ))}
      </Listing>
      {lines.length > count && (
        <Button kind="link" onClick={() => setCount(count + STEP)}>
          Show more of {formatNumber(lines.length)} lines
        </Button>
      )}
    </div>
  )
}
