import js from '@eslint/js';
import hooks from 'eslint-plugin-react-hooks';
import { defineConfig } from 'eslint/config';
import typescript from 'typescript-eslint';

export default defineConfig(
  { ignores: ['build', 'test-results', '.cache', 'src/api/schema.d.ts'] },
  js.configs.recommended,
  typescript.configs.strict,
  { files: ['**/*.js'], languageOptions: { globals: { URL: 'readonly', console: 'readonly', fetch: 'readonly' } } },
  {
    files: ['src/**'],
    plugins: { 'react-hooks': hooks },
    rules: {
      'react-hooks/rules-of-hooks': 'error',
      'react-hooks/exhaustive-deps': 'error',
      '@typescript-eslint/explicit-module-boundary-types': 'error',
      'no-restricted-syntax': [
        'error',
        { selector: 'JSXAttribute[name.name="dangerouslySetInnerHTML"]', message: "Users' text must stay text." },
        { selector: 'JSXAttribute[name.name="autoSize"]', message: 'It breaks the CSP; use the class `grows`.' },
        { selector: 'ImportSpecifier[imported.name="InputNumber"]', message: 'It reads 1,5 as 15; use NumberField.' },
        { selector: 'MemberExpression[property.name="innerHTML"]', message: "Users' text must stay text." },
      ],
    },
  },
);
