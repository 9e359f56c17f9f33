"""Adds a few documents for two tenants, and asks both the same questions."""

import asyncio

import parti
from examples.embeddings.library import Library

DOCUMENTS = {
    "bakery": [
        "We open at seven in the morning and close at six.",
        "Our rye bread contains no nuts, milk or eggs.",
        "We accept cash and all major credit cards.",
        "Wedding cakes must be ordered two weeks in advance.",
    ],
    "garage": [
        "Winter tyres are fitted while you wait.",
        "The workshop is open on weekdays from eight to five.",
        "Please pay your invoice by bank transfer within 14 days.",
        "A courtesy car is free during longer repairs.",
    ],
}
QUESTIONS = ["What are your business hours?", "How can I pay?"]
TIMEOUT_S = 120  # the first start downloads the model


async def main() -> None:
    async with parti.Client() as client:
        for tenant, texts in DOCUMENTS.items():
            library = client.entity(Library, tenant, timeout=TIMEOUT_S)
            for text in texts:
                await library.add(text)
            for question in QUESTIONS:
                [best] = await library.search(question, 1)
                print(f"{tenant}: {question} {best.text}")


if __name__ == "__main__":
    asyncio.run(main())
