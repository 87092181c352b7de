/** Orders a certificate by ACME. */
import type { JSX } from 'preact'
import { fieldsOf, optionsOf, type Section, type Values } from '../forms/fields.ts'
import { Form } from '../forms/form.tsx'
import { postJson } from '../lib/api.ts'
import { commandWith } from '../lib/format.ts'
import type { Done } from '../parts/actions.tsx'

const SECTIONS: readonly Section[] = [
  {
    fields: [
      {
        path: 'names',
        label: 'Names',
        input: 'words',
        placeholder: 'shop.example www.shop.example',
        hint: 'The first one identifies the certificate.',
        isRequired: true,
      },
      { path: 'email', label: 'E-mail', hint: 'Where the CA can reach you.', flag: '--email' },
      {
        path: 'agreeToTerms',
        label: "I agree to the CA's terms of service",
        input: 'check',
        hint: 'Needed once for each CA.',
        flag: '--agree-tos',
      },
    ],
  },
  {
    title: 'CA and key',
    fields: [
      {
        path: 'directory',
        label: 'ACME directory',
        hint: "Default: the last one, at first Let's Encrypt.",
        flag: '--directory',
      },
      {
        path: 'ca',
        label: 'Root certificate of that URL',
        input: 'area',
        hint: 'PEM, for a private CA.',
      },
      { path: 'binding.kid', label: 'Account binding: key id', flag: '--eab-kid', isHalf: true },
      { path: 'binding.hmacKey', label: 'Account binding: HMAC key', isHalf: true },
      {
        path: 'keyType',
        label: 'Key',
        input: 'choice',
        options: [
          [undefined, 'Default'],
          ['ecdsa', 'ECDSA'],
          ['rsa', 'RSA'],
        ],
        flag: '--key-type',
        isHalf: true,
      },
      {
        path: 'profile',
        label: 'Profile',
        placeholder: 'shortlived',
        flag: '--profile',
        isHalf: true,
      },
      {
        path: 'dns',
        label: 'Prove the names by DNS, as for wildcards',
        input: 'check',
        flag: '--dns',
      },
    ],
  },
]

/** The command reads the root and the HMAC key from files. */
function commandOf(values: Values): string {
  const { names = ['NAME'], ca, binding } = values
  return commandWith('cert add', names as string[], [
    ...optionsOf(fieldsOf(SECTIONS), values),
    ...(ca ? ['--directory-ca', 'root.pem'] : []),
    ...(binding ? ['--eab-key-file', 'eab.key'] : []),
  ])
}

async function issue(values: Values): Promise<Done> {
  const { name } = await postJson<{ name: string }>('/v1/certificates/issue', values)
  return { message: `Ordering a certificate for ${name}` }
}

export function IssueForm(): JSX.Element {
  return (
    <Form
      title="Issue a certificate"
      takes="message"
      verb="Issue"
      sections={SECTIONS}
      initial={{}}
      command={commandOf}
      save={issue}
    >
      <p class="muted">
        The cluster orders it once, renews it, and gives it to every gateway. A site gets its
        certificate by itself.
      </p>
    </Form>
  )
}
