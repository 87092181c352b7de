/** Changes: a dialog asks once, and a message says what was done and offers to undo it. */
import { Fragment, type JSX, type RefObject } from 'preact'
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { describeError, token, withIntent } from '../lib/api.ts'
import type { Intent } from '../lib/intent.ts'
import { linkTo } from '../lib/location.ts'
import { refresh } from '../lib/polling.ts'
import { Store, useStore } from '../lib/store.ts'
import { Button, Failure, type Parent } from './basics.tsx'
import { IntentFields, type Takes } from './intent-fields.tsx'

export interface Done {
  readonly message: string
  readonly undo?: () => Promise<unknown>
}

const MESSAGE_MS = 8_000

const dialog = new Store<JSX.Element | null>(null)
const lastDone = new Store<Done | null>(null)

// Another token may not undo it.
token.listen(() => lastDone.set(null))

let asked = 0

/** Opens a `Confirm` or a `Form`, in place of the one that is open. */
export function ask(question: JSX.Element): void {
  dialog.set(<Fragment key={asked++}>{question}</Fragment>)
}

/** For a button that loads something first. Its error becomes a message. */
export function attempt(work: Promise<unknown>): void {
  work.catch((error: unknown) => lastDone.set({ message: describeError(error) }))
}

interface Dialog {
  readonly close: () => void
  readonly attributes: {
    readonly ref: RefObject<HTMLDialogElement | null>
    readonly onCancel: (event: Event) => void
    readonly onClose: () => void
  }
}

export function useDialog(isRunning: boolean): Dialog {
  const ref = useRef<HTMLDialogElement>(null)
  const close = (): void => {
    ref.current?.close()
    dialog.set(null)
  }
  useLayoutEffect(() => {
    ref.current?.showModal()
    // In a low window, the browser would focus the part that scrolls.
    ref.current?.querySelector<HTMLElement>('input, select, textarea')?.focus()
  }, [])
  // A request that is under way cannot be taken back, and its error needs a place. A file input has this event too.
  const onCancel = (event: Event): void =>
    isRunning || event.target !== ref.current ? event.preventDefault() : close()
  return { close, attributes: { ref, onCancel, onClose: () => ref.current && close() } }
}

export interface Action {
  readonly isRunning: boolean
  readonly error: unknown
  readonly submit: (event: Event) => void
}

/** A change that goes out in stages is not done yet: the reader is led to its rollout. */
async function runWith(intent: Intent, run: () => Promise<Done | null>): Promise<Done | null> {
  const [done, rollout] = await withIntent(intent, run)
  if (rollout === undefined) return done
  location.hash = linkTo('history')
  return { message: `The change goes out in stages, as rollout ${rollout}` }
}

export function useAction(
  run: () => Promise<Done | null>,
  onDone: () => void,
  intent: Intent = {},
): Action {
  const [state, setState] = useState({ isRunning: false, error: null as unknown })
  const execute = async (): Promise<void> => {
    setState({ isRunning: true, error: null })
    try {
      lastDone.set(await runWith(intent, run))
      setState({ isRunning: false, error: null })
      onDone()
    } catch (error) {
      setState({ isRunning: false, error })
    }
    refresh()
  }
  const submit = (event: Event): void => {
    event.preventDefault()
    if (!state.isRunning) void execute()
  }
  return { ...state, submit }
}

interface ConfirmProps extends Parent {
  readonly title: string
  /** text of the button */
  readonly verb: string
  readonly isDangerous?: boolean
  /** Why the reader may not do it; the button is left out then. */
  readonly refusal?: string | null
  /** the command line that does the same */
  readonly command: string
  readonly takes?: Takes
  readonly run: () => Promise<Done>
}

export function Confirm({
  title,
  verb,
  isDangerous,
  refusal,
  command,
  takes,
  run,
  children,
}: ConfirmProps): JSX.Element {
  const [intent, setIntent] = useState<Intent>({})
  const cancel = useRef<HTMLButtonElement>(null)
  const { isRunning, error, submit } = useAction(run, () => close(), intent)
  const { close, attributes } = useDialog(isRunning)
  useLayoutEffect(() => {
    if (attributes.ref.current?.querySelector('input:not(.intent *), select') === null)
      cancel.current?.focus()
  }, [])
  return (
    <dialog aria-label={title} {...attributes}>
      <form class="stack" onSubmit={refusal ? event => event.preventDefault() : submit}>
        <h2>{title}</h2>
        {children}
        <IntentFields takes={takes} intent={intent} onChange={setIntent} command={command} />
        <Failure error={error} />
        {refusal && <p class="muted">{refusal}</p>}
        <div class="row end">
          <button type="button" ref={cancel} disabled={isRunning} onClick={close}>
            Cancel
          </button>
          {!refusal && (
            <button
              type="submit"
              class={isDangerous ? 'danger' : 'primary'}
              aria-disabled={isRunning}
            >
              {isRunning ? 'Working…' : verb}
            </button>
          )}
        </div>
      </form>
    </dialog>
  )
}

/** The open dialog and the last message. A message that offers undo stays until it is closed. */
export function Overlays(): JSX.Element {
  const done = useStore(lastDone)
  useEffect(() => {
    // Effects are cleaned up a frame late, so a newer message may be shown by then.
    const expire = () => lastDone.value === done && !done?.undo && lastDone.set(null)
    const timer = setTimeout(expire, MESSAGE_MS)
    return () => clearTimeout(timer)
  }, [done])
  return (
    <>
      {useStore(dialog)}
      <div role="status">
        {done && (
          <div class="toast">
            <span>{done.message}</span>
            {done.undo && <Button onClick={() => void undo(done)}>Undo</Button>}
            <Button kind="quiet" label="Close message" onClick={() => lastDone.set(null)}>
              ×
            </Button>
          </div>
        )}
      </div>
    </>
  )
}

async function undo(done: Done): Promise<void> {
  lastDone.set({ message: 'Undoing…' })
  try {
    // An undo never waits for stages.
    await withIntent({ staged: false, message: `undo of: ${done.message}` }, async () =>
      done.undo?.(),
    )
    lastDone.set({ message: 'Undone' })
  } catch (error) {
    lastDone.set({ ...done, message: `Undo failed. ${describeError(error)}` })
  }
  refresh()
}
