import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { files: ["broker/console/page/*.js"], languageOptions: { globals: globals.browser } },
  { files: ["tests/**/*.cjs"], languageOptions: { globals: globals.node } },
  // The browser test passes functions to the page, where they run.
  { files: ["tests/clients/browser/*.cjs"], languageOptions: { globals: globals.browser } },
];
