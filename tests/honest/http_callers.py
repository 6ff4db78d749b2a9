from small_node import Case

CASES: list[Case] = []
