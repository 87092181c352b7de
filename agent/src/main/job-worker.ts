/** The jobs of lib/os/job-thread.ts. */
import { serveJobs } from '../lib/os/job-thread.ts'

serveJobs({
  readPem: async () => (await import('../sites/certificates/import/import.ts')).readPem,
  siteText: async () => (await import('../sites/site/site-text.ts')).siteText,
  async exportText() {
    const { exportText } = await import('../sites/apply/export.ts')
    const { RULE_KINDS } = await import('./rule-kinds.ts')
    return exportText.bind(null, RULE_KINDS)
  },
})
