# The collaborative editor. Context: this folder.
FROM node:26-slim
WORKDIR /app
COPY package*.json ./
RUN npm ci --ignore-scripts
COPY *.mjs editor.js index.html ./
RUN npm run build
USER 65532:65532
CMD ["node", "server.mjs"]
