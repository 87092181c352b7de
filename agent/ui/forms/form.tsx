/** A form in a dialog. While the reader types, the API's preview checks it, and the equal command follows. */
import type { ComponentChildren, JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { describeError, errorsOf, isOutdated, messageOf } from '../lib/api.ts'
import type { Intent } from '../lib/intent.ts'
import { type Done, useAction, useDialog } from '../parts/actions.tsx'
import { Button, Notice, type Parent } from '../parts/basics.tsx'
import { IntentFields, type Takes } from '../parts/intent-fields.tsx'
import { type Faults, faultsOf, Overridable } from './faults.ts'
import { placedFields, type Section, type Values } from './fields.ts'
import { Sections } from './inputs.tsx'

const PAUSE_MS = 400

/** Its children stand above the fields. */
interface FormProps extends Parent {
  readonly title: string
  /** text of the button */
  readonly verb: string
  /** With it the reader sees the outcome of `preview`, below the fields, before anything is saved. Until then the button has this text. */
  readonly firstVerb?: string
  readonly sections: readonly Section[]
  readonly initial: Values
  readonly command: (values: Values, isForced: boolean) => string
  readonly takes?: Takes
  /** Writes nothing. @returns what the change would do */
  readonly preview?: (values: Values, signal?: AbortSignal) => Promise<ComponentChildren>
  /** Without it the form only asks a question, which `preview` answers. */
  readonly save?: (values: Values, isForced: boolean) => Promise<Done>
  /** Opens the form anew, after somebody else has changed what it edits. */
  readonly reopen?: (() => Promise<void>) | undefined
}

interface Checked {
  readonly outcome?: ComponentChildren
  /** that the outcome is about */
  readonly values?: Values
  readonly error?: unknown
  /** It is that of the write, not of a preview. */
  readonly isFinal?: boolean
}

export function Form(props: FormProps): JSX.Element {
  const { title, firstVerb, sections, initial, command, preview, save, reopen, children } = props
  const [values, setValues] = useState(initial)
  const [checked, setChecked] = useState<Checked>({})
  const [intent, setIntent] = useState<Intent>({})
  const [isLeaving, setLeaving] = useState(false)
  /** The values of the last attempt to save, and whether they may be saved despite an `Overridable`. */
  const tried = useRef({ values: {}, isOverridable: false })
  const isForced = tried.current.values === values && tried.current.isOverridable
  const isUnseen = firstVerb !== undefined && checked.values !== values && !isForced
  const verb = isUnseen ? firstVerb : props.verb
  const isSaving = save !== undefined && !isUnseen
  const isInFoot = save !== undefined && firstVerb === undefined
  const run = async (): Promise<Done | null> => {
    tried.current = { values, isOverridable: isForced }
    try {
      if (isSaving) return await save(values, isForced)
      setChecked({ outcome: await preview?.(values), values })
      return null
    } catch (error) {
      tried.current.isOverridable ||= error instanceof Overridable
      setChecked({ error, isFinal: true })
      throw error
    }
  }
  const { isRunning, submit } = useAction(run, () => isSaving && close(), intent)
  const { close, attributes } = useDialog(isRunning)
  const fields = placedFields(sections, values)
  const isComplete = fields.every(({ spec, value }) => !spec.isRequired || value !== undefined)
  useEffect(() => {
    if (!preview || !isComplete) return setChecked({})
    return afterPause(async signal => {
      const result = await preview(values, signal).then(
        outcome => ({ outcome, values }),
        (error: unknown) => ({ error }),
      )
      // A late preview must not replace the error of the write.
      if (!signal.aborted && tried.current.values !== values) setChecked(result)
    })
  }, [values])
  useEffect(() => {
    if (checked.isFinal)
      attributes.ref.current?.querySelector<HTMLElement>('[aria-invalid=true]')?.focus()
  }, [checked])
  const faults: Faults = checked.error
    ? faultsOf(messageOf(checked.error), errorsOf(checked.error), fields)
    : new Map()
  const verdict = <Verdict {...checked} text={faults.get('')} reopen={reopen} />
  const onKeyDown = (event: KeyboardEvent): void => {
    const isFirstEscape =
      event.key === 'Escape' && values !== initial && !isLeaving && save !== undefined
    if (isFirstEscape) event.preventDefault()
    setLeaving(isFirstEscape)
  }
  return (
    <dialog class="sheet" aria-label={title} onKeyDown={onKeyDown} {...attributes}>
      <form onSubmit={submit}>
        <h2>{title}</h2>
        <div class="stack body">
          {children}
          <Sections sections={sections} values={values} onChange={setValues} faults={faults} />
          {!isInFoot && verdict}
        </div>
        <div class="stack foot">
          {isInFoot && verdict}
          <IntentFields
            takes={props.takes}
            intent={intent}
            onChange={setIntent}
            command={command(values, isForced)}
          />
          <div class="row end">
            <span role="status" class="muted">
              {isLeaving && 'Esc again discards your changes'}
            </span>
            <Button disabled={isRunning} onClick={close}>
              {save ? 'Cancel' : 'Close'}
            </Button>
            <button type="submit" class={isForced ? 'danger' : 'primary'} aria-disabled={isRunning}>
              {isRunning ? 'Working…' : `${verb}${isForced ? ' anyway' : ''}`}
            </button>
          </div>
        </div>
      </form>
    </dialog>
  )
}

/** @returns a function that cancels the work */
function afterPause(work: (signal: AbortSignal) => Promise<void>): () => void {
  const controller = new AbortController()
  const timer = setTimeout(() => work(controller.signal), PAUSE_MS)
  return () => {
    controller.abort()
    clearTimeout(timer)
  }
}

interface VerdictProps extends Checked {
  /** the part of the error that concerns no field */
  readonly text: string | undefined
  readonly reopen: FormProps['reopen']
}

function Verdict({ outcome, error, text, reopen }: VerdictProps): JSX.Element | null {
  const again = useAction(
    async () => reopen?.().then(() => null) ?? null,
    () => {},
  )
  if (reopen && isOutdated(error)) {
    return (
      <Notice tone="warn" title="Somebody has changed this meanwhile, so it cannot be saved">
        <div class="row">
          <button type="button" onClick={again.submit}>
            Start again from their version
          </button>
          {again.error !== null && describeError(again.error)}
        </div>
      </Notice>
    )
  }
  if (text !== undefined) return <Notice tone="bad" title={text} />
  return outcome ? <div class="outcome">{outcome}</div> : null
}
