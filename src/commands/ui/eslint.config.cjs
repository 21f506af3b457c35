// For tests/tools/lint-scripts. Undefined names are left to tsc, which knows the browser's.
module.exports = [
  require("@eslint/js").configs.recommended,
  { rules: { "no-undef": "off", "no-var": "error", "prefer-const": "error", eqeqeq: "error" } },
];
