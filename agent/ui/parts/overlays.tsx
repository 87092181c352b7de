/** The open dialog, and the message of the last change. */
import type { JSX } from 'preact'
import { useEffect } from 'preact/hooks'
import { describeError, lossesOf } from '../lib/api.ts'
import { useStore } from '../lib/store.ts'
import { askToUndo, undoChange } from '../undo/reverting.tsx'
import { attempt, type Done, dialog, lastDone, perform } from './actions.tsx'
import { Button } from './basics.tsx'
import { Warnings } from './question.tsx'

const MESSAGE_MS = 8_000

/** A message that has warnings or offers undo stays until it is closed, or the reader leaves the view. */
export function Overlays(): JSX.Element {
  const done = useStore(lastDone)
  const { undo: way, warnings = [] } = done ?? {}
  useEffect(() => {
    if (way || warnings.length > 0) return
    // Effects are cleaned up a frame late, so a newer message may be shown by then.
    const timer = setTimeout(() => lastDone.value === done && lastDone.set(null), MESSAGE_MS)
    return () => clearTimeout(timer)
  }, [done])
  return (
    <>
      {useStore(dialog)}
      <div role="status">
        {done && (
          <div class="toast">
            <div class="words" {...(warnings.length > 0 && { tabIndex: 0 })}>
              <p>{done.message}</p>
              <Warnings lines={warnings} />
            </div>
            {way ? <Button onClick={() => attempt(undo(done.message, way))}>Undo</Button> : null}
            <Button kind="quiet" label="Close message" onClick={() => lastDone.set(null)}>
              ×
            </Button>
          </div>
        )}
      </div>
    </>
  )
}

async function undo(message: string, way: NonNullable<Done['undo']>): Promise<void> {
  lastDone.set({ message: 'Undoing…' })
  const run = async (): Promise<Done> => {
    const done = await (typeof way === 'number' ? undoChange(way) : way())
    return { ...done, message: 'Undone', undo: null }
  }
  try {
    await perform({ message: `undo of: ${message}` }, run)
  } catch (error) {
    if (typeof way === 'number' && lossesOf(error).length > 0) {
      lastDone.set({ message, undo: way })
      await askToUndo(way, error)
    } else lastDone.set({ message: `Undo failed. ${describeError(error)}`, undo: way })
  }
}
