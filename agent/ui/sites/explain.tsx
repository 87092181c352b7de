/** What would handle a request. */
import type { JSX } from 'preact'
import type { ExplainStep, Explanation } from '../../src/sites/model/explain.ts'
import { fieldsOf, optionsOf, type Section, type Values } from '../forms/fields.ts'
import { Form } from '../forms/form.tsx'
import { askJson } from '../lib/api.ts'
import type { Tone } from '../lib/condition.ts'
import { capitalize, commandWith } from '../lib/format.ts'
import { Notice, State } from '../parts/basics.tsx'

const FROM_FIELD = {
  path: 'from',
  label: 'From address',
  placeholder: '203.0.113.9',
  flag: '--from',
  isHalf: true,
}

const SECTIONS: readonly Section[] = [
  {
    fields: [
      { path: 'url', label: 'URL', placeholder: 'https://shop.example/login', isRequired: true },
      FROM_FIELD,
      { path: 'method', label: 'Method', placeholder: 'GET', flag: '--method', isHalf: true },
    ],
  },
  {
    title: 'Headers',
    fields: [
      {
        path: 'headers',
        label: 'Headers of the request',
        input: 'lines',
        placeholder: 'Cookie: beta=1',
        flag: '--header',
      },
    ],
  },
]

/** A TCP or UDP connection has neither a method nor headers. */
const CONNECTION_SECTIONS: readonly Section[] = [
  {
    fields: [
      { path: 'url', label: 'Address', placeholder: 'tcp://db.example:5432', isRequired: true },
      FROM_FIELD,
    ],
  },
]

const TONES: Readonly<Record<ExplainStep['effect'], Tone>> = {
  passes: 'good',
  'may-answer': 'warn',
  answers: 'idle',
}

function commandOf(values: Values): string {
  const { url = 'URL' } = values
  return commandWith('explain', [String(url)], optionsOf(fieldsOf(SECTIONS), values))
}

async function explain(values: Values, signal?: AbortSignal): Promise<JSX.Element> {
  const { steps, outcome, gateway } = await askJson<Explanation>('/v1/explain', values, signal)
  const tone = outcome.kind === 'refused' ? 'bad' : 'good'
  return (
    <div class="stack">
      <Notice tone={tone} title={capitalize(outcome.text)} aside={`on ${gateway}`} />
      <ol class="steps">
        {steps.map(({ stage, effect, text }) => (
          <li key={stage + text}>
            <State tone={effect === 'answers' ? tone : TONES[effect]}>{stage}</State>
            <span>{text}</span>
          </li>
        ))}
      </ol>
    </div>
  )
}

export function Explain({
  url,
  isStream = false,
}: {
  readonly url: string
  readonly isStream?: boolean
}): JSX.Element {
  return (
    <Form
      title={isStream ? 'Explain a connection' : 'Explain a URL'}
      verb="Explain"
      sections={isStream ? CONNECTION_SECTIONS : SECTIONS}
      initial={url ? { url } : {}}
      command={commandOf}
      preview={explain}
    >
      <p class="muted">
        Which site, rules, pool and certificate would handle a request. No request is sent.
      </p>
    </Form>
  )
}
