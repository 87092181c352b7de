import { type Fields, type OptionGroup, objectOption, option, valueAt } from './option.ts'
import { CERTIFICATES, choice, EXAMPLE_CERTIFICATE, list, SWITCH, scalar } from './value-types.ts'

export function usesAcme({ tls = 'auto' }: Fields): boolean {
  return tls === 'auto' || tls === 'acme'
}

export function namesAcmeDirectory(values: Fields): boolean {
  return usesAcme(values) && valueAt(values, 'acme.directory') !== undefined
}

export const TLS = {
  title: 'Further names and HTTPS',
  heading: 'HTTPS, for the whole site',
  options: {
    aliases: option({
      scope: 'site',
      type: list(
        scalar(({ siteName }) => siteName),
        { max: 99 },
      ),
      // They are the arguments after the first name.
      flag: null,
      help: 'further names, wildcards too',
      form: { label: 'Further names', placeholder: 'www.shop.example', hint: 'Wildcards too.' },
      example: ['www.shop.example', '*.shop.example'],
    }),
    tls: option({
      scope: 'site',
      type: choice('auto', 'acme', 'imported', 'internal', 'off'),
      flag: '--tls <source>',
      help: 'acme, internal (a CA within the cluster), imported, or auto: ACME for public names',
      description: 'Where the certificate comes from. off: only HTTP.',
      default: 'auto',
      negation: 'serve HTTP only',
      unsetBy: ['auto', 'on'],
      clears: tls => (usesAcme({ tls }) ? [] : ['acme']),
      form: {
        label: 'Certificate',
        options: [
          [undefined, 'Automatic: ACME, or the internal CA for internal names'],
          ['acme', 'ACME'],
          ['internal', 'The internal CA'],
          ['imported', 'An imported certificate'],
          ['off', 'None: only HTTP'],
        ],
      },
      example: 'off',
    }),
    // The CAs and their accounts belong to all sites, so they need an administrator.
    acme: objectOption({
      scope: 'site',
      fault: (_, { tls }) => !usesAcme({ tls }) && `has no effect with tls ${tls}`,
      when: usesAcme,
      fields: {
        directory: option({
          type: scalar(({ z }) =>
            z.url({ protocol: /^https$/, error: 'must be an https:// URL' }).max(400),
          ),
          flag: '--acme-directory <url>',
          help: 'the ACME directory of the CA',
          default: "the cluster's, or Let's Encrypt",
          admin: url => `the ACME directory ${url}`,
          form: { label: 'ACME directory', placeholder: "Let's Encrypt" },
          example: 'https://ca.example/directory',
        }),
        ca: option({
          type: CERTIFICATES,
          flag: '--acme-ca <file>',
          help: "roots of that directory's own certificate, as PEM",
          admin: (roots, digest) => `the roots ${digest(roots)} of an ACME directory`,
          form: {
            label: 'Root certificate of that URL',
            hint: 'PEM, for a private CA.',
            when: namesAcmeDirectory,
          },
          example: EXAMPLE_CERTIFICATE,
          exampleWith: { acme: { directory: 'https://ca.example/directory' } },
        }),
        email: option({
          type: scalar(({ z }) => z.email().max(254)),
          flag: '--email <address>',
          help: 'contact address for the CA',
          admin: email => `the ACME account of ${email}`,
          form: { label: 'E-mail for the CA' },
          example: 'ops@shop.example',
        }),
        dns: option({
          type: SWITCH,
          flag: '--dns [on|off]',
          help: 'validate the names with DNS challenges, as is always done for wildcards',
          form: { label: 'Prove the names by DNS, as for wildcards' },
          example: true,
        }),
      },
    }),
    keepHttp: option({
      scope: 'site',
      type: SWITCH,
      flag: '--keep-http [on|off]',
      help: 'serve HTTP too, instead of redirecting to HTTPS',
      form: {
        label: 'Serve HTTP too, in place of the redirect to HTTPS',
        when: ({ tls }) => tls !== 'off',
      },
      example: true,
    }),
  },
} satisfies OptionGroup
