import { fileURLToPath } from 'node:url';
import process from 'node:process';
import react from '@vitejs/plugin-react';
import { defineConfig } from 'vite';

// `npm run dev` forwards API calls to this node.
const node = process.env.CAUSEWAY_ADDR ?? 'http://127.0.0.1:7480';

export default defineConfig({
  plugins: [react()],
  cacheDir: '.cache/vite',
  resolve: { alias: { '@': fileURLToPath(new URL('src', import.meta.url)) } },
  server: { host: '127.0.0.1', fs: { allow: ['..'] }, proxy: { '/v1': node, '/version': node } },
  build: { outDir: 'build', assetsInlineLimit: 0, chunkSizeWarningLimit: 850, reportCompressedSize: false },
});
