/** Applies a file: its mistakes or its difference come first. */

import type { JSX } from 'preact'
import { useRef } from 'preact/hooks'
import type { ApplyResponse } from '../../src/sites/apply/api-types.ts'
import { fieldsOf, optionsOf, type Section, type Values } from '../forms/fields.ts'
import { Form } from '../forms/form.tsx'
import { askJson, postJson } from '../lib/api.ts'
import { capitalize, commandWith, formatNumber, plural } from '../lib/format.ts'
import { receiptOf } from '../lib/receipt.ts'
import type { Done } from '../parts/actions.tsx'
import { Notice } from '../parts/basics.tsx'
import { DifferenceLines } from '../parts/difference.tsx'
import { Warnings } from '../parts/question.tsx'
import { GUARDS, PREVIEW_GUARDS } from '../rules/guards.ts'
import { GROUP } from '../rules/rule-draft.ts'

const MISTAKES_SHOWN = 100
const NOTES_SHOWN = 20

const SECTIONS: readonly Section[] = [
  {
    fields: [
      {
        path: 'text',
        label: 'YAML or JSON',
        input: 'area',
        placeholder: 'name: shop\nsites:\n  shop.example:\n    to: [10.0.0.8:80, 10.0.0.9:80]',
        isRequired: true,
      },
    ],
  },
  {
    title: 'What the file owns',
    fields: [
      {
        path: 'name',
        label: 'Name of the file',
        hint: 'Empty: its line “name:”. A file removes only what it has applied under this name.',
        flag: '--name',
      },
      {
        path: 'takeOver',
        label: 'Also own and change the entries of another file',
        input: 'check',
        flag: '--take-over',
      },
      {
        path: 'allowRemoval',
        label: 'Accept a file that is empty, or removes most of what it owns',
        input: 'check',
        flag: '--allow-removal',
      },
    ],
  },
  { title: 'Gateways', fields: [{ ...GROUP, hint: 'For the entries that name no group.' }] },
]

/** On standard input the file has no path, as here. So it owns the same entries. */
function commandOf(values: Values): string {
  return `${commandWith('apply -', [], optionsOf(fieldsOf(SECTIONS), values))} < sites.yaml`
}

export function ApplyForm(): JSX.Element {
  const shown = useRef<ApplyResponse | null>(null)
  const preview = async (values: Values, signal?: AbortSignal): Promise<JSX.Element> => {
    const ask = (more: object): Promise<ApplyResponse> =>
      askJson('/v1/apply?strict=false&force=true', { ...values, preview: true, ...more }, signal)
    // A refusal by the guards must not hide the difference.
    const answer = await ask({ guards: PREVIEW_GUARDS }).catch(() => ask({}))
    if (!signal?.aborted) shown.current = answer
    const { text, allowRemoval } = values
    if (answer.mistakes.length > 0) return <Mistakes {...answer} text={String(text)} />
    return <Plan {...answer} doubt={allowRemoval ? null : answer.doubt} />
  }
  const save = async (values: Values): Promise<Done> => {
    const { digest } = shown.current ?? {}
    const answer = await postJson<ApplyResponse>('/v1/apply', { ...values, digest, guards: GUARDS })
    const [first] = answer.mistakes
    if (first) throw new Error(`nothing was changed: line ${first.line}: ${first.text}`)
    return { message: `Applied the file: ${totalsOf(answer)}` }
  }
  return (
    <Form
      title="Apply a file"
      takes="stages"
      verb="Apply"
      firstVerb="Show the difference"
      sections={SECTIONS}
      initial={{}}
      command={commandOf}
      preview={preview}
      save={save}
    >
      <p class="muted">Sites, pools and rules are changed to match the file, in one transaction.</p>
    </Form>
  )
}

function totalsOf({ difference, unchanged }: ApplyResponse): string {
  const counts = Object.entries({ '+': 'new', '~': 'changed', '-': 'removed' }).flatMap(
    ([sign, word]) => {
      const { length } = difference.filter(line => line.startsWith(sign))
      return length > 0 ? `${formatNumber(length)} ${word}` : []
    },
  )
  return [...counts, `${formatNumber(unchanged)} unchanged`].join(', ')
}

function Mistakes({ mistakes, text }: ApplyResponse & { readonly text: string }): JSX.Element {
  const lines = text.split(/\r{0,2}\n|\r/)
  return (
    <Notice tone="bad" title={`The file has ${plural(mistakes.length, 'mistake')}`}>
      {mistakes.slice(0, MISTAKES_SHOWN).map(({ line, text: mistake }) => (
        <div key={`${line} ${mistake}`}>
          <b>Line {line}:</b> {mistake}
          <code class="muted clipped">{lines[line - 1]}</code>
        </div>
      ))}
    </Notice>
  )
}

function Plan(answer: ApplyResponse): JSX.Element {
  const { difference, notes, doubt, adopted, name } = answer
  const all = [
    ...(name === null ? ['the file has no name, so it owns nothing, and removes nothing'] : []),
    ...(adopted > 0 ? [`the file will own ${formatNumber(adopted)} that exist already`] : []),
    ...notes,
  ]
  // Removals come first, where they are seen.
  const lines = ['-', '~', '+'].flatMap(sign => difference.filter(line => line.startsWith(sign)))
  return (
    <div class="field">
      <strong>{totalsOf(answer)}</strong>
      {doubt && (
        <Notice tone="warn" title={capitalize(doubt)}>
          If it is complete and the right file, confirm that below “What the file owns”.
        </Notice>
      )}
      <Warnings lines={receiptOf(answer).warnings} />
      {lines.length > 0 && <DifferenceLines lines={lines} />}
      {all.slice(0, NOTES_SHOWN).map(note => (
        <small key={note}>{capitalize(note)}.</small>
      ))}
      {all.length > NOTES_SHOWN && (
        <small>And {plural(all.length - NOTES_SHOWN, 'more note')}.</small>
      )}
    </div>
  )
}
