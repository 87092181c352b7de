/** The end of each dialog: the message for the history, stages, and the equal command. */
import type { JSX } from 'preact'
import type { Signal } from '../../src/sites/model/stages/api-types.ts'
import { commandFor, type Intent } from '../lib/intent.ts'
import { useStore } from '../lib/store.ts'
import { rolloutsNow } from '../stages/following.ts'
import { Command } from './basics.tsx'

/** `message`: the history records the change. `stages`: it can also go out in stages. */
export type Takes = 'message' | 'stages'

/** The labels are the words of `--stage-expect`, because findings and withdrawals name those. */
const SIGNAL_HINTS: Readonly<Record<Signal, string>> = {
  errors: 'More requests fail',
  refusals: 'More requests are refused',
  redirects: 'More requests are redirected',
  missing: 'More requests get 404 or another 4xx status',
  latency: 'Responses take longer',
  rate: 'Fewer requests come',
}

interface IntentProps {
  readonly takes: Takes | undefined
  readonly intent: Intent
  readonly onChange: (intent: Intent) => void
  readonly command: string
}

export function IntentFields({ takes, intent, onChange, command }: IntentProps): JSX.Element {
  const usual = useStore(rolloutsNow)?.default.staged ?? false
  return (
    <>
      {takes && (
        <div class="row intent">
          <input
            aria-label="Why, for the history"
            placeholder="Why, for the history"
            maxLength={500}
            value={intent.message ?? ''}
            onInput={event => onChange({ ...intent, message: event.currentTarget.value })}
          />
          {takes === 'stages' && (
            <label
              class="row"
              title="One gateway, then a tenth, then all. It is withdrawn if their traffic suffers."
            >
              <input
                type="checkbox"
                checked={intent.staged ?? usual}
                onChange={({ currentTarget: { checked } }) =>
                  onChange({
                    ...intent,
                    staged: checked === usual ? undefined : checked,
                    expect: [],
                  })
                }
              />
              In stages
            </label>
          )}
        </div>
      )}
      {takes === 'stages' && (intent.staged ?? usual) && (
        <ExpectedSignals intent={intent} onChange={onChange} />
      )}
      <div class="field">
        The same on the command line
        <Command line={commandFor(command, intent)} />
      </div>
    </>
  )
}

function ExpectedSignals({
  intent,
  onChange,
}: Pick<IntentProps, 'intent' | 'onChange'>): JSX.Element {
  const { expect = [] } = intent
  const toggle = (signal: Signal): void => {
    const others = expect.filter(each => each !== signal)
    onChange({ ...intent, expect: expect.includes(signal) ? others : [...others, signal] })
  }
  return (
    <div class="row intent">
      <span class="muted">Intended differences</span>
      {(Object.keys(SIGNAL_HINTS) as Signal[]).map(signal => (
        <label key={signal} class="row" title={SIGNAL_HINTS[signal]}>
          <input
            type="checkbox"
            checked={expect.includes(signal)}
            onChange={() => toggle(signal)}
          />
          {signal}
        </label>
      ))}
    </div>
  )
}
