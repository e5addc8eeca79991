# The code is part of the image, so that a restart never runs what you are still editing.
FROM python:3.15-slim
WORKDIR /app
COPY . .
CMD ["python3", "worker.py"]
