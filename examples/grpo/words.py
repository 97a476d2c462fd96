"""Writes words.jsonl into the working directory: requests for a sentence with a given word, without answers."""

import json

WORDS = """apple baby bag ball beach bed bell bike bird boat book bottle box bread bridge bus cake camera candle car
castle cat chair cheese child city clock cloud coat coffee cow cup desk doctor dog door dress drum duck egg farm
farmer fence fire fish flag floor flower forest fox friend frog game garden gift glass goat grass guitar hat hill
horse hotel house ice island jacket key king kitchen kite knife ladder lake lamp leaf lemon letter library lion map
market milk mirror monkey moon mountain mouse museum nest nurse ocean office onion orange owl painter paper park pen
piano picture pig pilot pizza plane plate queen rabbit radio rain ring river road robot rock roof room rope rose salad
sand school sheep ship shirt shoe shop singer sky snake snow sofa song soup spider spoon star storm street student
sugar sun table tea teacher tent tiger tower town toy train tree truck village wall water whale wind window""".split()

if __name__ == "__main__":
    with open("words.jsonl", "w") as file:
        for word in WORDS:
            prompt = [{"role": "user", "content": f"Write a short sentence with the word {word}."}]
            print(json.dumps({"prompt": prompt, "word": word}), file=file)
