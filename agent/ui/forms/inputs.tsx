/** The fields of a form, as elements. */
import type { JSX } from 'preact'
import { useId, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { parsedOrNull } from '../../src/lib/pure/parsed-or-null.ts'
import { messageOf } from '../lib/api.ts'
import { Button } from '../parts/basics.tsx'
import type { Faults } from './faults.ts'
import {
  CODECS,
  type Codec,
  type FieldSpec,
  rowsAt,
  type Section,
  shownOf,
  type TextInput,
  type Values,
  valueAt,
  withValue,
} from './fields.ts'

const FILE_BYTES_MAX = 8 * 2 ** 20

interface GroupProps {
  readonly values: Values
  readonly onChange: (values: Values) => void
  readonly faults: Faults
  /** of the paths in `faults` */
  readonly prefix?: string
}

export function Sections({
  sections,
  ...group
}: GroupProps & { readonly sections: readonly Section[] }): JSX.Element {
  return (
    <>
      {sections.map(({ title, fields }, at) => {
        const shown = shownOf(fields, group.values)
        if (shown.length === 0) return null
        const Group = title === undefined ? Fields : Folded
        return <Group key={title ?? at} title={title} fields={shown} {...group} />
      })}
    </>
  )
}

interface FieldsProps extends GroupProps {
  readonly title: string | undefined
  readonly fields: readonly FieldSpec[]
}

/** It opens by itself for an error, and says while closed how much is set. */
function Folded(props: FieldsProps): JSX.Element {
  const { title, fields, values, faults, prefix = '' } = props
  const element = useRef<HTMLDetailsElement>(null)
  const hasFault = fields.some(({ path }) =>
    [...faults.keys()].some(faulty => `${faulty}.`.startsWith(`${prefix}${path}.`)),
  )
  const open = (): void => element.current?.setAttribute('open', '')
  useLayoutEffect(() => (hasFault ? open() : undefined), [hasFault])
  const count = fields
    .filter(({ path, isLocal }) => !isLocal && valueAt(values, path) !== undefined)
    .reduce((sum, { path, row }) => sum + (row ? rowsAt(values, path).length : 1), 0)
  return (
    <details ref={element} class="folded" onInvalidCapture={open}>
      <summary>
        {title} {count > 0 && <span class="tag accent">{count} set</span>}
      </summary>
      <Fields {...props} />
    </details>
  )
}

function Fields({ fields, values, onChange, faults, prefix = '' }: FieldsProps): JSX.Element {
  return (
    <div class="fields">
      {fields.map(spec => {
        const Kind = spec.input === 'rows' ? Rows : Labelled
        return (
          <Kind
            key={spec.path}
            spec={spec}
            value={valueAt(values, spec.path)}
            onInput={value => onChange(withValue(values, spec.path, value))}
            faults={faults}
            path={prefix + spec.path}
          />
        )
      })}
    </div>
  )
}

interface ValueProps {
  readonly spec: FieldSpec
  readonly value: unknown
  readonly onInput: (value: unknown) => void
}

interface FieldProps extends ValueProps {
  readonly faults: Faults
  readonly path: string
}

function Rows({ spec, value, onInput, faults, path }: FieldProps): JSX.Element {
  const { noun = '', sections = [], fresh = {} } = spec.row ?? {}
  const rows = (value ?? []) as readonly Values[]
  const list = useRef<HTMLDivElement>(null)
  const count = useRef(rows.length)
  useLayoutEffect(() => {
    const next = rows.length > count.current ? 'fieldset:last-of-type input' : ':scope > button'
    if (rows.length !== count.current) list.current?.querySelector<HTMLElement>(next)?.focus()
    count.current = rows.length
  }, [rows.length])
  return (
    <div class="rows" ref={list}>
      {spec.hint && <small>{spec.hint}</small>}
      {rows.map((row, at) => (
        <fieldset key={at} aria-label={`${spec.label} ${at + 1}`}>
          <Sections
            sections={sections}
            values={row}
            onChange={changed => onInput(rows.with(at, changed))}
            faults={faults}
            prefix={`${path}.${at}.`}
          />
          <Button
            kind="quiet"
            label={`Remove ${noun} ${at + 1}`}
            onClick={() => onInput(rows.length > 1 ? rows.toSpliced(at, 1) : undefined)}
          >
            Remove
          </Button>
        </fieldset>
      ))}
      <Fault text={faults.get(path)} />
      <Button onClick={() => onInput([...rows, fresh])}>Add a {noun}</Button>
    </div>
  )
}

function Fault({ text }: { readonly text: string | undefined }): JSX.Element | null {
  return text === undefined ? null : (
    <small class="fault" role="alert">
      {text}
    </small>
  )
}

interface ControlProps extends ValueProps {
  readonly shared: { readonly id: string; readonly required: boolean }
}

function Labelled({ faults, path, ...field }: FieldProps): JSX.Element {
  const { label, hint, input = 'text', isHalf, isRequired = false } = field.spec
  const id = useId()
  const fault = faults.get(path)
  const shared = {
    id,
    required: isRequired,
    'aria-invalid': fault !== undefined,
    'aria-describedby': `${id}-note`,
  }
  const Control = CONTROLS[input] ?? Text
  return (
    <div class={`field ${input}${isHalf ? ' half' : ''}`}>
      <label for={id}>{label}</label>
      <Control {...field} shared={shared} />
      <div id={`${id}-note`} class="note">
        <Fault text={fault} />
        {hint && !fault && <small>{hint}</small>}
      </div>
    </div>
  )
}

const CONTROLS: Readonly<Record<string, (props: ControlProps) => JSX.Element>> = {
  check: ({ value, onInput, shared }) => (
    <input
      type="checkbox"
      checked={value === true}
      onChange={event => onInput(event.currentTarget.checked || undefined)}
      {...shared}
    />
  ),
  choice: Choice,
  share: props => (
    <div class="row">
      <input
        type="range"
        aria-label={`${props.spec.label}, as a slider`}
        value={Number(props.value) || 0}
        onInput={event => props.onInput(event.currentTarget.valueAsNumber)}
      />
      <Text {...props} spec={{ ...props.spec, input: 'number' }} />
    </div>
  ),
  area: Area,
}

function Area(props: ControlProps): JSX.Element {
  const [fault, setFault] = useState<string>()
  const load = (input: HTMLInputElement): void => {
    const [file] = input.files ?? []
    setFault(undefined)
    if (file === undefined) return
    textOf(file).then(props.onInput, (error: unknown) => {
      input.value = ''
      setFault(`${file.name} was not loaded: ${messageOf(error)}`)
    })
  }
  return (
    <>
      <Text {...props} />
      <input
        type="file"
        aria-label={`${props.spec.label}, from a file`}
        onChange={event => load(event.currentTarget)}
      />
      <Fault text={fault} />
    </>
  )
}

/** Windows may save text as UTF-16. */
async function textOf(file: File): Promise<string> {
  if (file.size > FILE_BYTES_MAX) throw new Error('it has more than 8 MiB')
  const bytes = new Uint8Array(await file.arrayBuffer())
  const encoding = { 255: 'utf-16le', 254: 'utf-16be' }[bytes[0] ?? 0] ?? 'utf-8'
  const text = parsedOrNull(() => new TextDecoder(encoding, { fatal: true }).decode(bytes))
  if (text === null) throw new Error('it is not text in UTF-8')
  return text
}

/** A stored value that is not among the options is shown as one more. */
function Choice({ spec: { options = [] }, value, onInput, shared }: ControlProps): JSX.Element {
  const isKnown = value === undefined || options.some(([each]) => each === value)
  const all = isKnown ? options : [...options, [value, String(value)] as const]
  return (
    <select onChange={event => onInput(all[event.currentTarget.selectedIndex]?.[0])} {...shared}>
      {all.map(([each, label]) => (
        <option key={label} selected={each === value}>
          {label}
        </option>
      ))}
    </select>
  )
}

/** It keeps the text as it was typed, as long as that means the value. */
function Text({ spec, value, onInput, shared }: ControlProps): JSX.Element {
  const input = (spec.input ?? 'text') as TextInput
  const { parse, format, fault: faultOf }: Codec = CODECS[input]
  const [typed, setTyped] = useState('')
  const stored = value === undefined ? '' : format(value as never)
  const text = JSON.stringify(parse(typed)) === JSON.stringify(value) ? typed : stored
  const props = {
    ...shared,
    value: text,
    placeholder: spec.placeholder,
    spellcheck: false,
    autocapitalize: 'off',
    autocomplete: 'off',
    onInput: ({ currentTarget }: { currentTarget: HTMLInputElement | HTMLTextAreaElement }) => {
      setTyped(currentTarget.value)
      onInput(parse(currentTarget.value))
    },
  } as const
  if (!['area', 'lines', 'pairs', 'texts', 'assignments'].includes(input))
    return <input {...props} />
  const lines = (text || (spec.placeholder ?? '')).split('\n').length
  const fault = faultOf?.(text)
  return (
    <>
      <textarea
        rows={Math.min(14, Math.max(2, lines))}
        // The browser then refuses to submit the form.
        ref={element => element?.setCustomValidity(fault ?? '')}
        {...props}
      />
      <Fault text={fault} />
    </>
  )
}
