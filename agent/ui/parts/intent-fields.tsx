/** The end of each dialog: the message for the history, stages, and the equal command. */
import type { JSX } from 'preact'
import { commandFor, type Intent } from '../lib/intent.ts'
import { useStore } from '../lib/store.ts'
import { rolloutsNow } from '../rollouts/following.ts'
import { Command } from './basics.tsx'

/** `message`: the history records the change. `stages`: it can also go out in stages. */
export type Takes = 'message' | 'stages'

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
                  onChange({ ...intent, staged: checked === usual ? undefined : checked })
                }
              />
              In stages
            </label>
          )}
        </div>
      )}
      <div class="field">
        The same on the command line
        <Command line={commandFor(command, intent)} />
      </div>
    </>
  )
}
