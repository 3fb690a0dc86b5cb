// ESLint's recommended rules, for the console's script in the browser and for the scripts that Node.js runs.

const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { rules: { "no-unused-vars": ["error", { varsIgnorePattern: "^_$" }] } },
  { ignores: ["ctl/**"], languageOptions: { sourceType: "commonjs", globals: globals.node } },
  { files: ["ctl/**/*.js", "tests/node/console.js"], languageOptions: { globals: globals.browser } },
];
