/** Stores a certificate that the operator has. */
import type { JSX } from 'preact'
import type { ImportedName } from '../../src/sites/certificates/api-types.ts'
import type { Section, Values } from '../forms/fields.ts'
import { Form } from '../forms/form.tsx'
import { postJson } from '../lib/api.ts'
import { commandLine } from '../lib/format.ts'
import type { Done } from '../parts/actions.tsx'

const SECTIONS: readonly Section[] = [
  {
    fields: [
      {
        path: 'chain',
        label: 'Certificate and intermediates',
        input: 'area',
        hint: 'PEM.',
        isRequired: true,
      },
      {
        path: 'key',
        label: 'Private key',
        input: 'area',
        hint: 'PEM, without a passphrase. The command also reads other formats.',
      },
    ],
  },
]

async function store({ chain, key = '' }: Values): Promise<Done> {
  const { name } = await postJson<ImportedName>('/v1/certificates/import', {
    pem: `${chain}\n${key}`,
  })
  return { message: `Imported a certificate for ${name}` }
}

export function ImportForm(): JSX.Element {
  return (
    <Form
      title="Import a certificate"
      takes="message"
      verb="Import"
      sections={SECTIONS}
      initial={{}}
      command={() => commandLine('cert import', 'fullchain.pem', 'privkey.pem')}
      save={store}
    >
      <p class="muted">Every gateway gets it. It is not renewed.</p>
    </Form>
  )
}
