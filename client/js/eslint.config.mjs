import js from '@eslint/js';
import globals from 'globals';
import typescript from 'typescript-eslint';

export default typescript.config(
  { ignores: ['dist'] },
  { extends: [js.configs.recommended], languageOptions: { globals: globals.node } },
  {
    files: ['**/web/**/*.{js,jsx}'],
    languageOptions: { globals: globals.browser, parserOptions: { ecmaFeatures: { jsx: true } } },
  },
  // `next build` checks the types of this example, in the suite.
  { files: ['**/nextjs/**/*.{ts,tsx}'], extends: [typescript.configs.recommended] },
  {
    files: ['**/*.ts'],
    ignores: ['**/nextjs/**'],
    extends: [typescript.configs.recommendedTypeChecked],
    languageOptions: { parserOptions: { projectService: true } },
  },
);
