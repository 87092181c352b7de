/** How visitors reach a site, besides by its names on the ports of all sites. */
import { type Fields, type OptionGroup, objectOption, option } from './option.ts'
import { CERTIFICATES, EXAMPLE_CERTIFICATE, list, PORT, SWITCH } from './value-types.ts'

const PORTS_MAX = 8
const NO_TLS = 'has no effect with tls off'

function hasTls({ tls }: Fields): boolean {
  return tls !== 'off'
}

function clientCertificatesFault({ optional }: Fields, site: Fields): string | false {
  if (!hasTls(site)) return NO_TLS
  const { keepHttp } = site
  return (
    keepHttp === true &&
    !optional &&
    'plain HTTP has no client certificates: make them optional, or remove keepHttp'
  )
}

export const LISTENERS = {
  title: 'Ports and clients',
  heading: 'Ports and clients, for the whole site',
  options: {
    ports: option({
      scope: 'site',
      type: list(PORT, { max: PORTS_MAX }),
      flag: '--port <number...>',
      help: 'further ports; with TLS unless the site has none',
      fault: ports => new Set(ports).size < ports.length && 'a port is named twice',
      admin: ports => ports.map(port => `the port ${port}`),
      form: { label: 'Further ports', placeholder: '8448', hint: 'With TLS, if the site has it.' },
      example: [8448, 8449],
    }),
    catchAll: option({
      scope: 'site',
      type: SWITCH,
      flag: '--catch-all [on|off]',
      help: 'also serve host names that match no other site or server block',
      admin: isOn => isOn && 'the unknown names',
      form: { label: 'Also serve the names that no other site has' },
      example: true,
    }),
    http3: option({
      scope: 'site',
      type: SWITCH,
      flag: '--http3 [on|off]',
      help: 'also serve HTTP/3, where nginx has it',
      fault: (isOn, site) => isOn && !hasTls(site) && NO_TLS,
      form: { label: 'Also serve HTTP/3', hint: 'Open the port of HTTPS for UDP.', when: hasTls },
      example: true,
    }),
    clientCertificates: objectOption({
      scope: 'site',
      description: 'Visitors identify themselves with a certificate.',
      fault: clientCertificatesFault,
      when: hasTls,
      fields: {
        ca: option({
          isRequired: true,
          type: CERTIFICATES,
          flag: '--client-ca <file>',
          help: 'visitors need a certificate from one of these roots, as PEM',
          // nginx does not always keep the TLS sessions of its servers apart.
          admin: (roots, digest) => `the roots ${digest(roots)} for client certificates`,
          form: { label: 'Visitors need a certificate from these roots', hint: 'PEM.' },
          example: EXAMPLE_CERTIFICATE,
        }),
        optional: option({
          type: SWITCH,
          flag: '--client-certificate-optional [on|off]',
          help: 'also let in visitors without a certificate; the backend decides',
          form: { label: 'Also let in visitors without a certificate' },
          example: true,
        }),
      },
    }),
  },
} satisfies OptionGroup
