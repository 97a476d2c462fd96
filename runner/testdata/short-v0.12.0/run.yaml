model: ./model
data:
  path: [chats.jsonl]
