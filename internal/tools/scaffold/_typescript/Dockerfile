# The code is part of the image, so that a restart never runs what you are still editing.
FROM node:26-slim
WORKDIR /app
COPY . .
CMD ["node", "dist/worker.js"]
