# The program of cores_ends.py with GenServers. Its argument is the number of pairs, and each line
# of stdin is ["calls", STEPS, COUNT].
defmodule Server do
  use GenServer
  def init(state), do: {:ok, state}
  def handle_call(steps, _from, state), do: {:reply, compute(0, steps, 0), state}

  defp compute(steps, steps, total), do: total
  defp compute(number, steps, total), do: compute(number + 1, steps, total + rem(number * number, 7))

  def repeat(server, steps, count) do
    Enum.each(1..count, fn _ -> GenServer.call(server, steps, 60_000) end)
  end
end

[pairs] = System.argv()
servers = for _ <- 1..String.to_integer(pairs), do: elem(GenServer.start(Server, nil), 1)

for line <- IO.stream(:stdio, :line) do
  ["calls", steps, count] = Code.string_to_quoted!(line)
  callers = for server <- servers, do: Task.async(Server, :repeat, [server, steps, count])
  Task.await_many(callers, :infinity)
  IO.puts("null")
end
