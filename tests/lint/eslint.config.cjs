// The page's scripts run in a browser, and all other scripts run in Node.js.
const { configs } = require('@eslint/js')
const globals = require('globals')

const PAGE = ['node/server/src/gateway/page/*.js']

module.exports = [
  configs.recommended,
  { files: PAGE, languageOptions: { globals: globals.browser } },
  { ignores: PAGE, languageOptions: { globals: globals.node } },
]
